//! Keeps a client from changing anything after a warning (`--strict`, or a strict cluster).

use api_types::warning::{ALLOW_HEADER, STRICT_HEADER, WarningPolicy, names};
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Method};

/// The endings of the `POST` routes that stay allowed after a refusal. The command needs them to
/// find its other warnings, and to report the refusal.
const HARMLESS: [&str; 8] = [
    "/check",
    "/image",
    "/image-volumes",
    "/plan",
    "/refusal",
    "/simulate",
    "/warnings",
    "/watch",
];

/// How a client treats warnings as refusals.
pub struct Strict {
    /// What the server is to do about warnings.
    pub policy: WarningPolicy,
    /// Whether the caller has had a warning that refuses all changes.
    pub is_refused: fn() -> bool,
}

impl Strict {
    /// Whether a request must not be sent: it changes something, and a warning has refused the
    /// command.
    pub(crate) fn withholds(&self, method: &Method, path: &str) -> bool {
        let is_harmless = method == Method::POST && HARMLESS.iter().any(|it| path.ends_with(it));
        !method.is_safe() && !is_harmless && (self.is_refused)()
    }

    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        if self.policy.strict {
            headers.insert(STRICT_HEADER, HeaderValue::from(1));
        }
        if !self.policy.allowed.is_empty()
            && let Ok(allowed) = HeaderValue::try_from(names(&self.policy.allowed))
        {
            headers.insert(ALLOW_HEADER, allowed);
        }
    }
}
