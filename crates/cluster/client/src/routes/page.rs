//! The web UI: its views, and when they are out of date.

use std::time::Duration;

use api_types::v2::Revision;
use hyper::body::Incoming;
use hyper::{Method, Response};

use crate::{Client, ClientError, Request};

/// How much longer than other requests a view may take: it consists of several, and some wait for changes.
const EXTRA_TIME: Duration = Duration::from_secs(30);

/// The headers of every response that a browser gets.
pub const PAGE_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         worker-src 'none'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    // the path of a sign-in link must reach no access log as a referrer
    ("referrer-policy", "strict-origin"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
];

impl Client {
    /// Requests a view, or posts a form to it. `address` is percent-encoded and begins with a slash.
    ///
    /// # Errors
    /// If no server responds.
    pub async fn page(
        &self,
        address: &str,
        form: Option<Vec<u8>>,
    ) -> Result<Response<Incoming>, ClientError> {
        let path = format!("/ui{address}");
        let request: Request<()> = match form {
            Some(form) => self.request(Method::POST, &path).body(form),
            None => self.request(Method::GET, &path),
        };
        let message = request.taking(EXTRA_TIME).message;
        Ok(self.http.open(&message, None).await?)
    }

    /// Returns the revision of the cluster's records. If it is `known`, the server waits a few seconds for
    /// another one.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn revision(&self, known: Option<i64>) -> Result<i64, ClientError> {
        let Revision { revision } = self.get("/revision").query("after", known).slow().await?;
        Ok(revision)
    }
}
