//! Errors of unit files, with their remedies.

use std::io;
use std::path::{Path, PathBuf};

/// A problem with a file of fleetd's.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The unit directory has a file of this name that fleetd has not written.
    #[error("{} already exists and is not managed by fleet", .0.display())]
    NotManaged(PathBuf),
    /// The files of a unit were deleted after they had been fetched.
    #[error("{} is missing; fleetd fetches it again", .0.display())]
    NotFetched(PathBuf),
    /// A container has written its data among the files of its unit.
    #[error("{} has the unit's data; restart fleetd, which moves it out, and see its log", .0.display())]
    HasData(PathBuf),
    /// The file system reported an error.
    #[error("cannot {operation} {}", path.display())]
    Io {
        /// The operation, such as `write`.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
}

impl FileError {
    /// Returns what an operator can do, if this machine cannot write files at all.
    pub(crate) fn remedy(&self) -> Option<&'static str> {
        let FileError::Io { source, .. } = self else {
            return None;
        };
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Some("free some disk space; fleetd retries automatically")
            }
            // fleetd's sandbox keeps the mount options that were in effect when fleetd started
            io::ErrorKind::ReadOnlyFilesystem => Some(
                "remount it read-write; fleetd retries automatically, but must be restarted if it was started while the file system was read-only",
            ),
            _ => None,
        }
    }
}

/// Adds the operation and the path to an I/O error.
pub(crate) trait OrFileError<T> {
    fn or_file_error(self, operation: &'static str, path: &Path) -> Result<T, FileError>;
}

impl<T> OrFileError<T> for io::Result<T> {
    fn or_file_error(self, operation: &'static str, path: &Path) -> Result<T, FileError> {
        self.map_err(|source| FileError::Io {
            operation,
            path: path.to_owned(),
            source,
        })
    }
}
