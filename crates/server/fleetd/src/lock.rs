//! A lock that allows one fleetd on each machine. The kernel releases it when its process ends.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

/// The mode of the lock file. Anyone who can open it can lock it, and so prevent fleetd from
/// starting.
const FILE_MODE: u32 = 0o600;

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub struct MachineLock {
    _file: Flock<File>,
}

/// Why fleetd cannot get the lock.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another fleetd holds it.
    #[error("another fleetd (pid {pid}) runs on this machine and holds {}", .path.display())]
    Held {
        /// The lock file.
        path: PathBuf,
        /// The process that holds it.
        pid: String,
    },
    /// The lock file cannot be created, locked or written.
    #[error("locking {}", .path.display())]
    Io {
        /// The lock file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl MachineLock {
    /// Takes the lock. Creates the file and its directory if necessary.
    ///
    /// # Errors
    /// Another process holds it, or the file is unusable.
    pub fn acquire(path: &Path) -> Result<Self, LockError> {
        let io_error = |source| LockError::Io {
            path: path.into(),
            source,
        };
        let file = open(path).map_err(io_error)?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(mut file) => {
                write_pid(&mut file).map_err(io_error)?;
                Ok(MachineLock { _file: file })
            }
            Err((file, Errno::EWOULDBLOCK)) => Err(LockError::Held {
                path: path.into(),
                pid: read_pid(file),
            }),
            Err((_, errno)) => Err(io_error(errno.into())),
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(FILE_MODE)
        .open(path)?;
    // earlier versions created a file that everybody could read
    file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    Ok(file)
}

fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())
}

fn read_pid(mut file: File) -> String {
    let mut content = String::new();
    match file.read_to_string(&mut content) {
        Ok(_) if !content.trim().is_empty() => content.trim().to_owned(),
        _ => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn error_names_the_holder_and_the_lock_is_free_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run/fleetd.lock");
        let lock = MachineLock::acquire(&path).unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, FILE_MODE);
        let error = MachineLock::acquire(&path).unwrap_err().to_string();
        let expected = format!("another fleetd (pid {}) runs", std::process::id());
        assert!(error.starts_with(&expected), "{error}");
        drop(lock);
        MachineLock::acquire(&path).unwrap();
    }
}
