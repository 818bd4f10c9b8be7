//! The tasks that use a repository of restic.
//!
//! A *task* is a short service that runs as root, and *reports* its results to fleetd. A *listing*
//! has the snapshots of a repository. The snapshot of a dump counts as a backup only after
//! `Complete`, because restic cannot tell whether its input was cut short.
//!
//! | file | content |
//! |---|---|
//! | `store` | makes a backup |
//! | `fetch` | restores, exports and verifies a backup |
//! | `scratch` | temporary directories |

mod fetch;
mod scratch;
mod store;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use volume_plan::backups::Position;

pub(super) use self::scratch::remove_scratch;
pub(crate) use self::store::Store;
use super::pool::BACKUP_PREFIX;
use super::restic::Repository;
use super::restic::snapshots::{Snapshot, tags};
use super::{Report, report};
use crate::DUMP_PATH;
use crate::place::Volume;

/// Something to do with a repository.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ResticTask {
    /// Creates the repository unless it exists, and reports its listing.
    Open,
    /// Reports the listing.
    List,
    /// Makes a backup of volumes, and reports the listing.
    Store(Store),
    /// Stores a dump, which is the rest of the task's input, and reports the snapshot.
    StoreDump(Position),
    /// Tags this snapshot as a complete backup, and reports the listing.
    Complete(String),
    /// Deletes these snapshots.
    Forget(Vec<String>),
    /// Frees the space of deleted snapshots, leaving at most this percentage of the repository
    /// unused.
    Prune(u8),
    /// Fails if the repository lacks this snapshot.
    Find(String),
    /// Reports damage, such as a missing file that any backup needs. Reads no data.
    Check,
    /// Reads all data of a backup.
    Verify(Snapshot),
    /// Prints a backup as a tar archive, after [`Report::Archive`].
    Export(Snapshot),
    /// Puts a backup beside the volumes, and reports the source of a claim for each.
    Restore(Snapshot, Vec<Volume>),
}

pub(super) fn carry_out(repository: &Repository, task: ResticTask) -> Result<()> {
    let listed = |listing| report(&Report::Listing(listing));
    match task {
        ResticTask::Open => listed(repository.open()?),
        ResticTask::List => listed(repository.list()?.unwrap_or_default()),
        ResticTask::Store(store) => listed(repository.confirm(&store.carry_out(repository)?)?),
        ResticTask::StoreDump(position) => {
            let mut options = tags(&position, &[])?;
            options.extend(["--stdin", "--stdin-filename", DUMP_PATH].map(str::to_owned));
            report(&Report::Stored(
                repository.store(&options, &|| Ok(()))?.whole()?,
            ))
        }
        ResticTask::Complete(snapshot) => {
            repository.tag_complete(&snapshot)?;
            listed(repository.confirm(&snapshot)?)
        }
        ResticTask::Forget(ids) => repository.forget(&ids),
        ResticTask::Prune(percent) => repository
            .run(&["prune", &format!("--max-unused={percent}%")])
            .map(drop),
        ResticTask::Find(id) => repository.find(&id),
        ResticTask::Check => check(repository),
        ResticTask::Verify(snapshot) => fetch::verify(repository, &snapshot),
        ResticTask::Export(snapshot) => fetch::export(repository, &snapshot),
        ResticTask::Restore(snapshot, volumes) => fetch::restore(repository, &snapshot, &volumes),
    }
}

fn check(repository: &Repository) -> Result<()> {
    // Check without the machine's cache, which would hide damage, and without a lock, which would
    // make backups fail.
    let run_check = || repository.run(&["check", "--no-lock", "--quiet"]);
    let before = repository.list()?;
    let mut result = run_check();
    if result.is_err() {
        // a repository that is out of reach fails here, and is not reported as damaged
        let after = repository.list()?.context("the repository is gone")?;
        // a snapshot that has expired during the check looks like damage
        if before != Some(after) {
            result = run_check();
        }
    }
    match result {
        Ok(_) => Ok(()),
        Err(error) => report(&Report::Damage(format!("{error:#}"))),
    }
}

/// The subvolume in which a replicated volume keeps the content of its latest backup.
fn subvolume_of(snapshot: &str) -> String {
    format!("{BACKUP_PREFIX}{}", snapshot.get(..8).unwrap_or(snapshot))
}
