//! Errors of API requests.

use std::io;
use std::time::Duration;

use api_types::v2::{STORE_UNAVAILABLE, Unsupported};

/// A request that failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server did not respond.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The server returned an error.
    #[error("{message}")]
    Api {
        /// HTTP status code.
        code: u16,
        /// The server's message, in the [`Wording`] of the client.
        message: String,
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
    /// The server lacks the route, as fleet 1.0 lacks API v2.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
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

    /// The status code of the server's error.
    pub fn code(&self) -> Option<u16> {
        match self {
            ClientError::Api { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the server or its cluster cannot carry out requests of this kind.
    pub fn is_unsupported(&self) -> bool {
        matches!(
            self,
            ClientError::Unsupported(_) | ClientError::Api { code: 501, .. }
        )
    }
}

/// The words in which a client reports the errors of its server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wording {
    /// The message alone.
    Plain,
    /// Those of fleet 1.0, which scripts may match in the commands that it had.
    Fleet,
    /// The same, except for an outage: fleet 1.0 names etcd, whatever the store is.
    FleetOnTerminal,
}

impl Wording {
    /// The error for an unsuccessful status code. `message` is that in the `body`, if any.
    pub fn error(self, code: u16, message: &str, body: &str) -> ClientError {
        let message = match (self, code, message) {
            (Wording::Plain, _, "") => format!("HTTP response code {code} with body: {body}"),
            (_, _, "") => format!("googleapi: got HTTP response code {code} with body: {body}"),
            (Wording::Plain | Wording::FleetOnTerminal, 503, _) => STORE_UNAVAILABLE.to_owned(),
            (Wording::Plain, ..) => message.to_owned(),
            _ => format!("googleapi: Error {code}: {message}"),
        };
        ClientError::Api { code, message }
    }
}

/// A request without a response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The request was not sent, because of a warning.
    #[error("not carried out after a warning")]
    Strict,
    /// The server's release does not work with this one.
    #[error(transparent)]
    TooOld(#[from] model::TooOld),
    /// The connection could not be opened.
    #[error("cannot reach fleetd at {endpoint}")]
    Unreachable {
        /// The endpoint as given.
        endpoint: String,
        /// The cause.
        source: io::Error,
    },
    /// The server did not respond in time.
    #[error("fleetd at {endpoint} did not respond within {}s (--request-timeout)", timeout.as_secs_f64())]
    TimedOut {
        /// The endpoint as given.
        endpoint: String,
        /// The limit.
        timeout: Duration,
    },
    /// The connection broke, or the response is not HTTP.
    #[error("connection to fleetd at {endpoint} failed")]
    Broken {
        /// The endpoint as given.
        endpoint: String,
        /// The cause.
        source: hyper::Error,
    },
}

impl HttpError {
    /// How to make the server reachable. `None` for all other errors.
    pub fn remedy(&self) -> Option<&'static str> {
        let HttpError::Unreachable { source, .. } = self else {
            return None;
        };
        Some(match source.kind() {
            _ if identity::tls::AuthorityReplaced::has_caused(source) => {
                "ask an admin for a new user file (fleetctl cluster user add); after an interrupted \
                 replace-ca, use the file whose name ends in .new"
            }
            io::ErrorKind::PermissionDenied => "run fleetctl as root or as a member of group fleet",
            io::ErrorKind::InvalidData => {
                "check --cluster, or --ca-file, --cert-file and --key-file"
            }
            _ => {
                "start fleetd (systemctl start fleet; on a new machine, fleetctl cluster init or join) or select \
                 another server with --cluster or --endpoint"
            }
        })
    }
}
