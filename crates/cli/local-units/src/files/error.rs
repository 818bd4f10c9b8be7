//! Why a unit cannot have the files that it names.

use std::io;

use model::files::{ManifestError, PathError};
use model::limits::{self, LimitExceeded};

/// A file cannot be read, or must not reach a machine. Paths are relative to its unit file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScanError {
    #[error("cannot read {path}")]
    Io { path: String, source: io::Error },
    #[error("{0} does not exist; Files= takes no patterns or specifiers, but whole directories")]
    Pattern(String),
    #[error("cannot use {0}")]
    Excludes(String),
    #[error("{0}: {1}")]
    Path(String, PathError),
    #[error("{0}: the name is not valid UTF-8")]
    Name(String),
    #[error("{0} is a device, socket or named pipe; only files, directories and links travel")]
    Special(String),
    #[error("{0} has the set-user-ID or set-group-ID bit; remove it with \"chmod ug-s\"")]
    SetId(String),
    #[error("{0} would publish credentials: every user can read files; use LoadCredential=")]
    Credentials(String),
    #[error("Files= names more than {} files, directories and links", limits::FILES.max)]
    TooMany,
    #[error(transparent)]
    Limit(#[from] LimitExceeded),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
}

pub(super) fn read_error(path: &str) -> impl Fn(io::Error) -> ScanError + '_ {
    move |source| ScanError::Io {
        path: path.to_owned(),
        source,
    }
}
