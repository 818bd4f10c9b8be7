//! Durable storage of the raft log and the state.
//!
//! The *state* is the keys and leases. A *checkpoint* saves it, so that a start replays only the
//! later entries of the log.

mod disk_log;
mod file;
mod memory_log;
mod rows;
mod tables;

pub(crate) use disk_log::DiskLog;
pub(crate) use file::{NAME as FILE_NAME, NewFile, make_dir, write_test_file};
pub use memory_log::MemoryLog;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use raft::eraftpb::{ConfState, Entry, Snapshot};

use crate::raft_node::{InitialState, Save};
use crate::state::{Change, State};
use crate::{Error, proto::storepb::Progress};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A log on disk, in memory, or none.
#[derive(Clone)]
pub(crate) enum Log {
    /// Nothing is kept. The number is the ID of the cluster's only member.
    None(u64),
    Memory(MemoryLog),
    Disk(Arc<DiskLog>),
    #[cfg(test)]
    Simulated(crate::simulation::SimulatedDisk),
}

/// The data of one atomic commit.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// New entries of the raft log.
    pub(crate) save: Option<Save>,
    pub(crate) checkpoint: Option<Checkpoint>,
}

impl Batch {
    fn is_empty(&self) -> bool {
        let saves_nothing = self
            .save
            .as_ref()
            .is_none_or(|save| *save == Save::default());
        saves_nothing && self.checkpoint.is_none()
    }
}

/// The changes to the state since the last checkpoint. Log entries before `progress.applied` are
/// removed.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    /// Whether the changes are the whole state, which replaces the previous one.
    pub(crate) is_complete: bool,
    pub(crate) changes: Vec<Change>,
    pub(crate) progress: Progress,
    /// The roles of the members after the last applied entry.
    pub(crate) roles: ConfState,
}

impl Log {
    /// Reads the raft log and the state at the last checkpoint.
    pub(crate) async fn recover(&self) -> Result<(InitialState, State), Error> {
        let disk = match self {
            Self::None(member) => return Ok((InitialState::genesis(*member), State::default())),
            Self::Memory(log) => return Ok(log.recover()),
            #[cfg(test)]
            Self::Simulated(disk) => return Ok(disk.log.recover()),
            Self::Disk(disk) => Arc::clone(disk),
        };
        run_blocking(move || Ok((disk.recover()?, disk.load()?))).await
    }

    /// Writes a batch durably, on a blocking thread.
    pub(crate) async fn commit(&self, batch: Batch) -> Result<(), Error> {
        if batch.is_empty() {
            return Ok(());
        }
        let disk = match self {
            Self::None(_) => return Ok(()),
            Self::Memory(log) => {
                log.commit(batch);
                return Ok(());
            }
            #[cfg(test)]
            Self::Simulated(disk) => {
                disk.commit(batch).await;
                return Ok(());
            }
            Self::Disk(disk) => Arc::clone(disk),
        };
        run_blocking(move || disk.commit(&batch)).await
    }

    /// The indexes of the entries whose application has panicked. Later starts skip them.
    pub(crate) async fn skipped(&self) -> Result<BTreeSet<u64>, Error> {
        match self {
            Self::None(_) => Ok(BTreeSet::new()),
            Self::Memory(log) => Ok(log.skipped()),
            #[cfg(test)]
            Self::Simulated(disk) => Ok(disk.log.skipped()),
            Self::Disk(disk) => {
                let disk = Arc::clone(disk);
                run_blocking(move || disk.skipped()).await
            }
        }
    }

    /// Changes the indexes of entries that cannot be applied.
    pub(crate) async fn set_skipped(&self, skipped: BTreeSet<u64>) -> Result<(), Error> {
        match self {
            Self::None(_) => Ok(()),
            Self::Memory(log) => {
                log.set_skipped(skipped);
                Ok(())
            }
            #[cfg(test)]
            Self::Simulated(disk) => {
                disk.log.set_skipped(skipped);
                Ok(())
            }
            Self::Disk(disk) => {
                let disk = Arc::clone(disk);
                run_blocking(move || disk.set_skipped(skipped)).await
            }
        }
    }

    /// The path of the file, if there is one.
    pub(crate) fn path(&self) -> Option<&Path> {
        match self {
            Self::None(_) | Self::Memory(_) => None,
            Self::Disk(disk) => Some(disk.path()),
            #[cfg(test)]
            Self::Simulated(_) => None,
        }
    }
}

/// Runs blocking work on another thread. A panic there is resumed here.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    // another thread would make a simulation unrepeatable
    #[cfg(test)]
    if testkit::determinism::is_seeded() {
        return work();
    }
    match os::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(died) if died.is_panic() => std::panic::resume_unwind(died.into_panic()),
        // the runtime shuts down
        Err(_) => std::future::pending().await,
    }
}

/// The empty entry that marks the end of what a snapshot has replaced.
pub(crate) fn log_start(snapshot: &Snapshot) -> Entry {
    let metadata = snapshot.get_metadata();
    Entry {
        index: metadata.index,
        term: metadata.term,
        ..Default::default()
    }
}
