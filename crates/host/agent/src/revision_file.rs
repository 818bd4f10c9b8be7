//! Records on disk how far etcd has come.
//!
//! If etcd is restored to an earlier state while fleetd is down, the next agent finds a higher
//! revision in this file than in etcd, and does not carry out outdated orders.

use std::fs;
use std::path::PathBuf;

use parking_lot::Mutex;
use records::{Membership, Registry};
use tokio::sync::watch;

use crate::blocking::wait_for_disk;
use crate::failure::with_causes;
use crate::unit_files::{Directories, FileError, OrFileError};

/// The file with the highest revision of etcd and the epoch that this machine knows.
#[derive(Debug)]
pub(crate) struct RevisionFile {
    path: PathBuf,
    /// The content; none if the file was not written yet.
    saved: Mutex<Option<Progress>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Progress {
    revision: i64,
    epoch: u64,
}

impl RevisionFile {
    pub(crate) fn new(directories: &Directories) -> RevisionFile {
        let directory = directories.revision.as_ref();
        RevisionFile {
            path: directory
                .unwrap_or(&directories.receipts)
                .join(".fleet-revision"),
            saved: Mutex::default(),
        }
    }

    /// Tells the registry what an earlier agent has saved.
    pub(crate) fn load(&self, registry: &Registry) {
        let text = fs::read_to_string(&self.path).unwrap_or_default();
        let mut numbers = text.split_whitespace();
        let revision = numbers.next().and_then(|number| number.parse().ok());
        let epoch = numbers.next().and_then(|number| number.parse().ok());
        registry.observe_revision(revision.unwrap_or(0), epoch.unwrap_or(0));
    }

    /// Saves what the registry knows at each renewal of the lease. Never returns.
    pub(crate) async fn keep_saved(
        &self,
        registry: &Registry,
        mut memberships: watch::Receiver<Membership>,
    ) {
        loop {
            let mut renewals = memberships.borrow_and_update().renewals();
            if let Err(error) = self.save(registry) {
                tracing::debug!(error = %with_causes(&error), "cannot save the revision of the store");
            }
            tokio::select! {
                Ok(()) = renewals.changed() => {}
                Ok(()) = memberships.changed() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Saves what the registry knows, if that has changed.
    pub(crate) fn save(&self, registry: &Registry) -> Result<(), FileError> {
        let progress = Progress {
            revision: registry.revision(),
            epoch: registry.epoch(),
        };
        let mut saved = self.saved.lock();
        if *saved == Some(progress) {
            return Ok(());
        }
        let Progress { revision, epoch } = progress;
        let replace = || os::file::replace(&self.path, format!("{revision} {epoch}\n"));
        wait_for_disk(replace).or_file_error("write", &self.path)?;
        *saved = Some(progress);
        Ok(())
    }
}
