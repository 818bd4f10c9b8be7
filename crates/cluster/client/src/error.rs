//! Errors of API requests.

use api_types::{v1, v2};

use crate::HttpError;

/// A request that failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server did not respond.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// API v2 returned an error.
    #[error("{message}")]
    Api {
        /// HTTP status code.
        code: u16,
        /// The server's message.
        message: String,
    },
    /// API v1 returned an error with a message, or API v2 in place of it. The format is that of fleet
    /// 1.0.
    #[error("googleapi: Error {code}: {message}")]
    ApiV1 {
        /// HTTP status code.
        code: u16,
        /// The server's message.
        message: String,
    },
    /// The server returned an error without a message. The format is that of fleet 1.0.
    #[error("googleapi: got HTTP response code {code} with body: {body}")]
    UnexpectedStatus {
        /// HTTP status code.
        code: u16,
        /// The response body.
        body: String,
    },
    /// The response body is not what the API defines.
    #[error("malformed response to {path}")]
    MalformedResponse {
        /// Path of the request.
        path: String,
        /// What is wrong with the body.
        source: serde_json::Error,
    },
    /// The server has sent options that do not form a unit file.
    #[error(transparent)]
    MalformedUnit(#[from] unitfile::ParseError),
    /// The request needs API v2, and the server is older.
    #[error("this command needs API v2, which this server does not support")]
    NoApiV2,
    /// A watch ended and could not be reopened.
    #[error("the server keeps closing the watch")]
    WatchClosed,
}

impl ClientError {
    /// How to make the server reachable. `None` for all other errors.
    pub fn remedy(&self) -> Option<&'static str> {
        match self {
            ClientError::Http(error) => error.remedy(),
            _ => None,
        }
    }

    /// The error in the format of fleet 1.0, for commands whose messages scripts may depend on.
    pub fn in_v1_format(self) -> Self {
        match self {
            ClientError::Api { code, message } => {
                let message = message.replace(v2::STORE_UNAVAILABLE, v1::ETCD_UNAVAILABLE);
                ClientError::ApiV1 { code, message }
            }
            error => error,
        }
    }

    /// The error without the words of fleet 1.0.
    pub(crate) fn in_plain_format(self) -> Self {
        let (code, message) = match self {
            ClientError::Api { code, message } | ClientError::ApiV1 { code, message } => {
                (code, message)
            }
            ClientError::UnexpectedStatus { code, body } => {
                (code, format!("HTTP response code {code} with body: {body}"))
            }
            error => return error,
        };
        let message = match message.as_str() {
            v1::ETCD_UNAVAILABLE => v2::STORE_UNAVAILABLE.to_owned(),
            _ => message,
        };
        ClientError::Api { code, message }
    }

    /// The error of API v1 for an unsuccessful status code. `message` is that in the response body, if
    /// any.
    pub(crate) fn from_v1_status(code: u16, message: String, body: &str) -> Self {
        if message.is_empty() {
            ClientError::UnexpectedStatus {
                code,
                body: body.to_owned(),
            }
        } else {
            ClientError::ApiV1 { code, message }
        }
    }
}
