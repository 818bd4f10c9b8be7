//! Requests that fail.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use client::ClientError;

/// Why a view cannot be shown, or an action was refused.
#[derive(Debug, Clone)]
pub(crate) struct Error {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Error { status, message }
    }

    pub(crate) fn no_such_page() -> Self {
        Error::new(StatusCode::NOT_FOUND, "There is no page at this address.")
    }

    /// The cluster has no unit or machine with this name.
    pub(crate) fn not_found(kind: &str, name: &str) -> Self {
        let message = format!("The cluster has no {kind} {name}.");
        Error::new(StatusCode::NOT_FOUND, message)
    }

    /// The state of the cluster does not permit an action.
    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Error::new(StatusCode::CONFLICT, message)
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Api { code, message } => {
                let status = StatusCode::from_u16(code).unwrap_or(StatusCode::BAD_GATEWAY);
                Error::new(status, message)
            }
            ClientError::Http(_) => Error::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
            _ => Error::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }
}

/// `layout::render` adds the body.
impl IntoResponse for Error {
    fn into_response(self) -> Response {
        (self.status, Extension(self)).into_response()
    }
}
