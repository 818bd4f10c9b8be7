//! Errors of calls to etcd.

use std::error::Error as _;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use tonic::Code;

/// A call to etcd failed after all attempts.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options are invalid.
    #[error("connecting to etcd: {0}")]
    Options(String),
    /// A certificate or key file cannot be read.
    #[error("reading {}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why it cannot be read.
        source: std::io::Error,
    },
    /// etcd refused the request, or no server could be reached.
    #[error("{operation}")]
    Etcd {
        /// The operation that failed, such as "reading a lease".
        operation: &'static str,
        /// The last error.
        source: EtcdCause,
    },
    /// No server answered in time.
    #[error("{operation}: no answer from the store in time")]
    TimedOut {
        /// The operation that failed.
        operation: &'static str,
    },
    /// The server does not support the v3 API.
    #[error("{operation}: the server does not speak etcd's v3 API (etcd 3.2 or later is needed)")]
    NotV3 {
        /// The operation that failed.
        operation: &'static str,
        /// What the server answered.
        source: EtcdCause,
    },
}

/// An error of [`etcd_client`] that prints as one line: the message and its root cause. The
/// original prints all causes in Rust's debug notation.
#[derive(Debug)]
pub struct EtcdCause(pub etcd_client::Error);

impl fmt::Display for EtcdCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (message, cause) = match &self.0 {
            // drop etcd's prefix, which would mislead when the embedded store sends it
            etcd_client::Error::GRpcStatus(status) => (
                status
                    .message()
                    .trim_start_matches("etcdserver: ")
                    .to_owned(),
                status.source(),
            ),
            etcd_client::Error::TransportError(error) => (error.to_string(), error.source()),
            other => return other.fmt(f),
        };
        f.write_str(&message)?;
        let causes = std::iter::successors(cause, |cause| (*cause).source());
        let root = causes.last().map(ToString::to_string);
        match root.filter(|root| *root != message) {
            Some(root) => write!(f, ": {root}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for EtcdCause {}

/// Limits a single attempt to `limit`.
pub(crate) async fn attempt<T>(
    operation: &'static str,
    limit: Duration,
    request: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, Error> {
    match tokio::time::timeout(limit, request).await {
        Ok(response) => response.map_err(|source| Error::etcd(operation, source)),
        Err(_) => Err(Error::TimedOut { operation }),
    }
}

impl Error {
    pub(crate) fn etcd(operation: &'static str, source: etcd_client::Error) -> Self {
        let source = EtcdCause(source);
        Error::Etcd { operation, source }
    }

    /// Whether no server answered in time, so that the same request may succeed later.
    pub fn is_unreachable(&self) -> bool {
        match self {
            Error::TimedOut { .. } => true,
            Error::Etcd { source, .. } => {
                crate::server::is_transient(&source.0) || self.is_token_expired()
            }
            _ => false,
        }
    }

    /// Whether the request itself is known to be the cause, so that each server would refuse it.
    pub(crate) fn concerns_request(&self) -> bool {
        let is_invalid = matches!(self, Error::Etcd { source: EtcdCause(etcd_client::Error::GRpcStatus(status)), .. }
            if matches!(status.code(), Code::InvalidArgument | Code::OutOfRange));
        is_invalid
            || self.is_denied()
            || self.is_lease_not_found()
            || self.is_compacted()
            || self.is_out_of_space()
            || self.is_too_large()
            || self.has_status(Code::FailedPrecondition, "lease already exists")
    }

    /// The operation and the cause in one line.
    pub fn describe(&self) -> String {
        match self.source() {
            Some(cause) => format!("{self}: {cause}"),
            None => self.to_string(),
        }
    }

    /// Whether etcd refuses the user, or the user lacks a right.
    pub fn is_denied(&self) -> bool {
        self.has_status(Code::PermissionDenied, "permission denied")
            || self.has_status(Code::InvalidArgument, "authentication failed")
            || self.has_status(Code::InvalidArgument, "user name is empty")
    }

    pub(crate) fn is_token_expired(&self) -> bool {
        matches!(self, Error::Etcd { source, .. } if crate::server::is_token_expired(&source.0))
    }

    /// Whether the lease in the request does not exist.
    pub fn is_lease_not_found(&self) -> bool {
        self.has_status(Code::NotFound, "lease not found")
    }

    /// Whether etcd has compacted the revision in the request.
    pub fn is_compacted(&self) -> bool {
        self.has_status(Code::OutOfRange, "compacted")
    }

    /// Whether etcd takes no changes because its database is full.
    pub fn is_out_of_space(&self) -> bool {
        self.has_status(Code::ResourceExhausted, "database space exceeded")
    }

    /// Whether the request is larger than etcd accepts.
    pub fn is_too_large(&self) -> bool {
        self.has_status(Code::InvalidArgument, "request is too large")
    }

    fn has_status(&self, code: Code, text: &str) -> bool {
        let Error::Etcd { source, .. } = self else {
            return false;
        };
        // etcd's gRPC proxy passes the message on without its code
        matches!(&source.0, etcd_client::Error::GRpcStatus(status)
            if [code, Code::Unknown].contains(&status.code()) && status.message().contains(text))
    }
}
