//! Refuses a change that would get a warning, if its author has asked for that.

use api_types::warning::{ALLOW_HEADER, STRICT_HEADER, Warning, WarningKind, WarningPolicy};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use crate::error::ApiError;

/// What the headers of a request say about warnings.
pub(crate) struct Strictness(WarningPolicy);

impl Strictness {
    /// Fails with a line for each warning that refuses the request.
    pub(crate) fn check(&self, warnings: &[Warning]) -> Result<(), ApiError> {
        let refusing = warnings.iter().filter(|it| self.0.refuses(it));
        let lines = String::from_iter(refusing.map(|it| format!("{it}\n")));
        if lines.is_empty() {
            return Ok(());
        }
        Err(ApiError::conflict(format!(
            "{lines}Refused because of --strict; --allow NAME accepts a warning"
        )))
    }
}

impl<S: Sync> FromRequestParts<S> for Strictness {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let values = |name| {
            parts
                .headers
                .get_all(name)
                .iter()
                .flat_map(|it| it.to_str())
        };
        // a later client may allow warnings that this release does not give
        let names = values(ALLOW_HEADER)
            .flat_map(|it| it.split(','))
            .map(str::trim);
        Ok(Strictness(WarningPolicy {
            strict: values(STRICT_HEADER).any(|it| !matches!(it, "0" | "false")),
            allowed: names.filter_map(WarningKind::named).collect(),
        }))
    }
}
