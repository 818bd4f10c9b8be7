//! Checks and decodes API responses.

use api_types::v1;
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::{Response, StatusCode};
use serde::de::DeserializeOwned;

use crate::{Client, ClientError};

impl Client {
    /// The body of a successful response to a request that API v1 has, or has an equivalent of.
    pub(crate) fn check_status(
        &self,
        status: StatusCode,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        if status.is_success() {
            Ok(body)
        } else {
            Err(self.response_error(status, &body))
        }
    }

    /// The error that an unsuccessful response to such a request reports.
    pub(crate) fn response_error(&self, status: StatusCode, body: &[u8]) -> ClientError {
        let (code, text) = (status.as_u16(), String::from_utf8_lossy(body));
        self.format_error(ClientError::from_v1_status(
            code,
            error_message(body),
            text.trim_end(),
        ))
    }
}

/// The body of a successful response to a request of API v2.
///
/// A server without API v2 answers 404 and no JSON message; API v2 always sends a message.
pub(crate) fn check_v2_status(status: StatusCode, body: Bytes) -> Result<Bytes, ClientError> {
    if status.is_success() {
        return Ok(body);
    }
    let code = status.as_u16();
    Err(match error_message(&body) {
        message if !message.is_empty() => ClientError::Api { code, message },
        _ if status == StatusCode::NOT_FOUND => ClientError::NoApiV2,
        _ => {
            let text = String::from_utf8_lossy(&body);
            let message = format!("unexpected HTTP status {status}: {}", text.trim_end());
            ClientError::Api { code, message }
        }
    })
}

/// Reads the body of an unsuccessful response. Empty if the connection breaks.
pub(crate) async fn error_body(response: Response<Incoming>) -> Bytes {
    let received = response.into_body().collect().await;
    received.map(|body| body.to_bytes()).unwrap_or_default()
}

/// The message in the body of an error response. Empty if there is none.
pub(crate) fn error_message(body: &[u8]) -> String {
    serde_json::from_slice::<v1::ErrorBody>(body)
        .map(|body| body.error.message)
        .unwrap_or_default()
}

/// Decodes the body of a successful response to a request for `path`.
pub(crate) fn decode<T: DeserializeOwned>(path: &str, body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|source| ClientError::MalformedResponse {
        path: path.to_owned(),
        source,
    })
}
