//! Gives each `btrfs send` a subvolume for itself.
//!
//! The kernel drops the pages that it has sent from its cache, and first fills those in a large folio
//! with zeros. Any other reader of that subvolume can get the zeros without an error, including a
//! second `btrfs send` (seen with Linux 7.3). All other tasks therefore read a snapshot of their own.

use std::fs::{File, TryLockError};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use os::command;
use os::program::Command;

use super::command::output;

const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A read-only subvolume that no other task sends.
pub(super) struct Source {
    path: PathBuf,
    /// The subvolume's directory, which is locked.
    lock: File,
}

impl Source {
    fn open(path: PathBuf) -> Result<Source> {
        let lock = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
        Ok(Source { path, lock })
    }

    /// Waits for as long as another task sends the subvolume.
    pub(super) fn reserve(path: PathBuf) -> Result<Source> {
        let source = Source::open(path)?;
        source.lock.lock()?;
        Ok(source)
    }

    /// Returns `None` if another task still sends the subvolume after `patience`.
    pub(super) fn reserve_within(path: PathBuf, patience: Duration) -> Result<Option<Source>> {
        let (source, started) = (Source::open(path)?, Instant::now());
        loop {
            match source.lock.try_lock() {
                Ok(()) => return Ok(Some(source)),
                Err(TryLockError::WouldBlock) if started.elapsed() >= patience => return Ok(None),
                Err(TryLockError::WouldBlock) => std::thread::sleep(RETRY_INTERVAL),
                Err(TryLockError::Error(error)) => return Err(error.into()),
            }
        }
    }

    /// The command that sends the subvolume. It inherits the lock, as it may outlive a killed task.
    pub(super) fn send(&self) -> Result<Command> {
        let mut send = command!("btrfs", "--quiet", "send", &self.path);
        send.stdin(self.lock.try_clone()?);
        Ok(send)
    }

    /// Reads the subvolume through, so that btrfs compares all its checksums.
    pub(super) fn verify(&self) -> Result<()> {
        output(self.send()?.args(["-f", "/dev/null"])).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_sender_of_the_same_subvolume_has_to_wait() -> Result<()> {
        let (first, second) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let reserve = |directory: &tempfile::TempDir, seconds| {
            Source::reserve_within(directory.path().into(), Duration::from_secs(seconds))
        };
        let send = Source::reserve(first.path().into())?.send()?;
        assert!(reserve(&first, 0)?.is_none());
        assert!(reserve(&second, 0)?.is_some());
        drop(send);
        // a process that another test starts has the descriptor for a moment
        assert!(reserve(&first, 60)?.is_some());
        Ok(())
    }
}
