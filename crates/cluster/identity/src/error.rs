//! [`Error`].

use std::io;
use std::path::{Path, PathBuf};

/// A certificate, key, token or file that cannot be created or used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A key or certificate cannot be created, or a PEM text has neither.
    #[error("invalid certificate, key or certificate request")]
    Certificate(#[from] rcgen::Error),
    /// A PEM text cannot be decoded.
    #[error("invalid PEM text")]
    Pem(#[from] rustls::pki_types::pem::Error),
    /// rustls rejects a certificate or a key.
    #[error("invalid certificate or key")]
    Tls(#[from] rustls::Error),
    /// The certificate is not that of a machine or user.
    #[error("the certificate names neither a machine nor a user")]
    UnknownSubject,
    /// The private key belongs to another certificate.
    #[error("the private key does not belong to the CA's certificate")]
    KeyMismatch,
    /// The name cannot be that of a user.
    #[error(
        "invalid user name {0:?}: use up to 64 letters, digits, `-`, `_`, `.` and `@`, and start \
         with a letter or digit"
    )]
    UserName(String),
    /// The machine ID cannot be part of a DNS name.
    #[error("machine id {0:?} cannot be part of a DNS name: use the ID that systemd generates")]
    MachineName(String),
    /// The text is not a fingerprint.
    #[error("invalid certificate fingerprint {0:?}: expected 64 hexadecimal digits")]
    Fingerprint(String),
    /// The text is not a join token.
    #[error(
        "invalid join token: copy the whole token that `fleetctl cluster token` prints on a member"
    )]
    JoinToken,
    /// A credential cannot be decrypted.
    #[error("the value is damaged or was encrypted by another cluster")]
    Credential,
    /// The operating system returned no random bytes.
    #[error("the operating system returned no random bytes")]
    Random,
    /// A file or directory cannot be read or written.
    #[error("cannot {action} {path}")]
    File {
        /// `read` or `write`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A certificate or key of a machine cannot be read.
    #[error(
        "{path} is damaged or missing: run \"fleetctl cluster remove\" for this machine on another one, and \"rm -r \
         {directory}\" and \"fleetctl cluster join\" here"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The directory of the identity.
        directory: PathBuf,
    },
    /// A file does not have the expected content.
    #[error("{path} is malformed")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: serde_json::Error,
    },
}

impl Error {
    /// Converts the error of reading `path`.
    pub(crate) fn read(path: &Path) -> impl FnOnce(io::Error) -> Error {
        Error::file("read", path)
    }

    /// Converts the error of writing `path`.
    pub(crate) fn write(path: &Path) -> impl FnOnce(io::Error) -> Error {
        Error::file("write", path)
    }

    fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::File {
            action,
            path,
            source,
        }
    }
}
