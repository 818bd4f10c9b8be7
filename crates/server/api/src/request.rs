//! Reads the body of a request.

use std::marker::PhantomData;
use std::time::Duration;

use api_types::v2::ApplyRequest;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use http_body_util::BodyExt;
use model::limits::{DIRECTORY_ENTRIES, REQUEST_BODY};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::timeout;

use super::error::ApiError;
use super::json::{self, FromFields, Object};
use super::response::Opaque;
use super::worker;

/// Maximum size of the body of a client that needs no certificate.
const MAX_SMALL_BODY_BYTES: usize = 64 * 1024;

/// A body that is too large is read and discarded up to this multiple of its limit, before the
/// connection is closed.
const MAX_DISCARDED: usize = 4;

/// Maximum time between two parts of a body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for the whole body, or for each [`BYTES_PER_TIMEOUT`] of a larger one.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);
const BYTES_PER_TIMEOUT: usize = 32 << 20;

/// A body with a `T` that has not been read yet: the handler decides which of its checks come first.
pub(crate) struct JsonBody<T>(Body, PhantomData<fn() -> T>);

impl<T, S: Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        Ok(JsonBody(request.into_body(), PhantomData))
    }
}

impl<T: DeserializeOwned> JsonBody<T> {
    /// Reads the body by the rules of [`decode`].
    pub(super) async fn read(self) -> Result<T, ApiError> {
        decode(&read_body(self.0).await?)
    }

    /// As [`read`](Self::read), for clients that need no certificate.
    pub(super) async fn read_small(self) -> Result<T, ApiError> {
        decode(&read_up_to(MAX_SMALL_BODY_BYTES, self.0).await?)
    }
}

impl<T: Send + 'static> JsonBody<T> {
    /// Reads a body that may be large, and decodes it on another thread.
    pub(super) async fn read_with(
        self,
        max_bytes: usize,
        decode: fn(&[u8]) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let body = read_up_to(max_bytes, self.0).await?;
        worker::compute(move || decode(&body)).await?
    }

    /// Reads the body as fleet 1.0 does.
    pub(super) async fn read_leniently(self) -> Result<T, ApiError>
    where
        T: FromFields,
    {
        let read = self.read_with(REQUEST_BODY.max, |body| {
            let Object(value) = json::decode(body).map_err(ApiError::undecodable_body)?;
            Ok(value)
        });
        read.await
    }
}

impl JsonBody<Opaque> {
    /// Reads a type that only the members know.
    pub(super) async fn read_as<T: DeserializeOwned>(self) -> Result<T, ApiError> {
        JsonBody(self.0, PhantomData).read().await
    }
}

/// Reads the whole body.
pub(super) async fn read_body(body: Body) -> Result<Bytes, ApiError> {
    read_up_to(REQUEST_BODY.max, body).await
}

/// Reads the whole body, which has a limit of its own.
async fn read_up_to(max_bytes: usize, body: Body) -> Result<Bytes, ApiError> {
    let periods = u32::try_from(max_bytes.div_ceil(BYTES_PER_TIMEOUT)).unwrap_or(1);
    let read = timeout(BODY_TIMEOUT * periods, read_frames(max_bytes, body)).await;
    read.unwrap_or_else(|_| Err(body_timeout()))
}

/// Decodes JSON of API v2, which is strict: one value, exact field names.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(ApiError::undecodable_body)
}

/// Decodes the directory of an `apply`, which may exceed the usual limit of a body. The entries of
/// such a body are first counted without being stored, because many tiny entries take far more
/// memory than their JSON.
pub(super) fn decode_directory(body: &[u8]) -> Result<ApplyRequest, ApiError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Entries {
        files: Vec<IgnoredAny>,
        variables: Names,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Names {
        filled: Vec<IgnoredAny>,
        empty: Vec<IgnoredAny>,
    }
    if body.len() > REQUEST_BODY.max {
        let Entries { files, variables } = decode(body)?;
        let count = files.len() + variables.filled.len() + variables.empty.len();
        DIRECTORY_ENTRIES
            .check(count)
            .map_err(ApiError::too_large)?;
    }
    decode(body)
}

/// Reads all frames. The rest of a body that is too large is discarded, because a client that is
/// still sending would not see the response.
async fn read_frames(max_bytes: usize, mut body: Body) -> Result<Bytes, ApiError> {
    // reserve the announced size, because a growing buffer could take twice the size of the body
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
