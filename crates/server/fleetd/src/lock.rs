//! A lock that allows one fleetd on each machine. The kernel releases it when its process ends.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context, bail};

/// The mode of the lock file. Anyone who can open it can lock it, and so prevent fleetd from
/// starting.
const FILE_MODE: u32 = 0o600;

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub struct MachineLock {
    _file: File,
}

impl MachineLock {
    /// Takes the lock. Creates the file and its directory if necessary.
    ///
    /// # Errors
    /// Another process holds it, or the file is unusable.
    pub fn acquire(path: &Path) -> anyhow::Result<Self> {
        let locking = || format!("locking {}", path.display());
        let mut file = open(path).with_context(locking)?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => {
                let text = io::read_to_string(file).unwrap_or_default();
                let pid = text.split_whitespace().next().unwrap_or("unknown");
                bail!(
                    "another fleetd (pid {pid}) runs on this machine and holds {}",
                    path.display()
                );
            }
            locked => locked.with_context(locking)?,
        }
        file.set_len(0).with_context(locking)?;
        writeln!(file, "{}", std::process::id()).with_context(locking)?;
        Ok(MachineLock { _file: file })
    }
}

fn open(path: &Path) -> io::Result<File> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(FILE_MODE)
        .open(path)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::PermissionsExt;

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
