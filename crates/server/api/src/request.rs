//! Reads what a request brings: its query parameters and its body.

use std::ops::Deref;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, Query};
use axum::http::StatusCode;
use axum::http::request::Parts;
use http_body_util::BodyExt;
use model::limits::REQUEST_BODY;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::error::ApiError;

/// Maximum size of the body of a client that needs no certificate.
const MAX_SMALL_BODY_BYTES: usize = 64 * 1024;

/// A body that is too large is read and discarded up to this multiple of its limit, before the
/// connection is closed.
const MAX_DISCARDED: usize = 4;

/// Maximum time between two parts of a body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for the whole body.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);

/// The query parameters of a request in order, including repeated ones.
pub(super) struct QueryParameters(Vec<(String, String)>);

impl Deref for QueryParameters {
    type Target = [(String, String)];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl QueryParameters {
    /// Returns the first value of a parameter, or `None` if that is empty.
    pub(super) fn first(&self, name: &str) -> Option<&str> {
        let (_, value) = self.iter().find(|(parameter, _)| parameter == name)?;
        (!value.is_empty()).then_some(value)
    }

    /// Whether a parameter is given, and is neither `0` nor `false`.
    pub(super) fn is_on(&self, name: &str) -> bool {
        !matches!(self.first(name), None | Some("0" | "false"))
    }
}

impl<S: Sync> FromRequestParts<S> for QueryParameters {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let Query(parameters) = Query::try_from_uri(&parts.uri).map_err(ApiError::bad_request)?;
        Ok(QueryParameters(parameters))
    }
}

/// Reads the whole body.
pub(super) async fn read_body(body: Body) -> Result<Bytes, ApiError> {
    read_up_to(REQUEST_BODY.max, body).await
}

/// Reads the whole body, which has a limit of its own.
pub(super) async fn read_up_to(max_bytes: usize, body: Body) -> Result<Bytes, ApiError> {
    let read = timeout(BODY_TIMEOUT, read_frames(max_bytes, body)).await;
    read.unwrap_or_else(|_| Err(body_timeout()))
}

/// Reads the whole body as JSON of API v2, which is strict: one value, exact field names.
pub(super) async fn read_json<T: DeserializeOwned>(body: Body) -> Result<T, ApiError> {
    serde_json::from_slice(&read_body(body).await?).map_err(ApiError::undecodable_body)
}

/// As [`read_json`], for clients that need no certificate.
pub(super) async fn read_small_json<T: DeserializeOwned>(body: Body) -> Result<T, ApiError> {
    let body = read_up_to(MAX_SMALL_BODY_BYTES, body).await?;
    serde_json::from_slice(&body).map_err(ApiError::undecodable_body)
}

/// Reads all frames. The rest of a body that is too large is discarded, because a client that is
/// still sending would not see the response.
async fn read_frames(max_bytes: usize, mut body: Body) -> Result<Bytes, ApiError> {
    // otherwise the buffer could take twice the size of the body
    let expected = axum::body::HttpBody::size_hint(&body).lower();
    let expected = usize::try_from(expected).unwrap_or(usize::MAX);
    let mut bytes = Vec::with_capacity(expected.min(max_bytes));
    let mut length = 0;
    while length <= MAX_DISCARDED * max_bytes {
        let frame = timeout(IDLE_TIMEOUT, body.frame())
            .await
            .map_err(|_| body_timeout())?;
        let Some(frame) = frame else { break };
        let frame = frame
            .map_err(|error| ApiError::bad_request(format!("unable to read body: {error}")))?;
        let data = frame.into_data().unwrap_or_default();
        length += data.len();
        if length <= max_bytes {
            bytes.extend_from_slice(&data);
        } else {
            bytes = Vec::new();
        }
    }
    if length > max_bytes {
        let message = format!("the body is larger than {max_bytes} bytes");
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
    }
    Ok(bytes.into())
}

fn body_timeout() -> ApiError {
    ApiError::new(
        StatusCode::REQUEST_TIMEOUT,
        "timed out waiting for the body",
    )
}
