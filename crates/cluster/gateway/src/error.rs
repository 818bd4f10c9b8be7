//! Errors with etcd's codes. Clients recognize those that begin with `etcdserver:` by their text.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tonic::Code;

use crate::ShortPassword;
use crate::limits::{MAX_LEASE_SECONDS, MAX_WATCHES, QUOTA_BYTES};

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "the cluster's store is an external etcd: connect to it directly, as a user of that etcd"
    )]
    ExternalEtcd,
    #[error("the cluster's store does not serve this request of etcd's API")]
    Unimplemented,
    #[error("etcdserver: user name is empty")]
    NoToken,
    #[error("etcdserver: invalid auth token")]
    InvalidToken,
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    WrongPassword,
    #[error(transparent)]
    ShortPassword(#[from] ShortPassword),
    #[error("the request is incomplete, or has more than {max} bytes")]
    Body { max: usize },
    #[error("invalid request: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("the key has another leader, which only a transaction may replace")]
    OtherLeader,
    #[error("a lease lasts from 1 to {MAX_LEASE_SECONDS} seconds")]
    LeaseSeconds,
    #[error("the keys of a login may take {QUOTA_BYTES} bytes: delete some")]
    NoSpace,
    #[error("etcdserver: too many requests")]
    TooManyRequests,
    #[error("a login may have {MAX_WATCHES} watches on each machine: close some")]
    TooManyWatches,
    #[error("etcdserver: request timed out")]
    Unavailable,
    /// The store has refused the request.
    #[error("{message}")]
    Store { code: Code, message: String },
}

impl Error {
    fn code(&self) -> Code {
        match self {
            Error::ExternalEtcd | Error::Unimplemented => Code::Unimplemented,
            Error::InvalidToken => Code::Unauthenticated,
            Error::NoToken
            | Error::WrongPassword
            | Error::ShortPassword(_)
            | Error::Body { .. }
            | Error::Malformed(_)
            | Error::EmptyKey => Code::InvalidArgument,
            Error::LeaseNotFound => Code::NotFound,
            Error::OtherLeader => Code::FailedPrecondition,
            Error::LeaseSeconds => Code::OutOfRange,
            Error::NoSpace | Error::TooManyRequests | Error::TooManyWatches => {
                Code::ResourceExhausted
            }
            Error::Unavailable => Code::Unavailable,
            Error::Store { code, .. } => *code,
        }
    }
}

impl From<etcd_client::Error> for Error {
    fn from(error: etcd_client::Error) -> Self {
        match error {
            // the code is unknown when the store has stopped
            etcd_client::Error::GRpcStatus(status) if status.code() != Code::Unknown => {
                Error::Store {
                    code: status.code(),
                    message: status.message().to_owned(),
                }
            }
            _ => Error::Unavailable,
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let (code, message) = (self.code(), self.to_string());
        let status = match code {
            Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => {
                StatusCode::BAD_REQUEST
            }
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        let body = json!({"error": message, "message": message, "code": i32::from(code)});
        (status, Json(body)).into_response()
    }
}
