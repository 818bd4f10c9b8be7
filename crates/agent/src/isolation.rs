//! Starts units on a machine that has booted and cannot reach the cluster's records.
//!
//! Global and sticky units can run nowhere else, so the last schedule decides about them. All others may
//! run on another machine by now, and wait for the cluster. So do fenced units, which need a claim.

use std::sync::Arc;

use fleet::{Assignment, DesiredState, MachineId, Requirements};
use systemd::Systemd;
use unitfile::UnitName;

use crate::failure::Failure;
use crate::file_batch::{FileBatch, PreparedBatch};
use crate::jobs::Jobs;
use crate::last_schedule::{LastSchedule, runs_only_here};
use crate::unit_files::{FileError, UnitFiles};

/// Returns the units of the last schedule that can run on no other machine and have not been started
/// since the machine booted, with the files that are missing.
pub(crate) fn batch(files: &UnitFiles, machine: &MachineId) -> Result<FileBatch, FileError> {
    let saved = LastSchedule::read(&files.directories, machine).files();
    let present = files.scan()?;
    let mut batch = FileBatch::default();
    for (name, file) in saved {
        let hash = file.hash();
        let found = present.get(&name);
        let runs_here = runs_only_here(&Requirements::from_unit_file(&name, &file));
        let was_started = found.is_some_and(|found| found.phase.is_launched());
        if was_started || !(runs_here || name.is_template()) {
            continue;
        }
        if found.is_none_or(|found| found.hash.is_none()) {
            batch.writes.insert(name.clone(), hash);
        }
        if runs_here {
            let assignment = Assignment::new(hash, DesiredState::Launched);
            batch.starts.insert(name, assignment);
        }
        batch.known_files.insert(hash, Arc::new(file));
    }
    Ok(batch)
}

/// Starts the units whose files are in place, and logs why the others do not start.
pub(crate) async fn start<S: Systemd>(
    jobs: &Jobs<'_, S>,
    units: Vec<UnitName>,
    mut prepared: PreparedBatch,
) {
    for unit in units {
        let failure = match prepared.changes.remove(&unit) {
            Some(Err(failure)) => Some(failure),
            _ => prepared.start_blockers.remove(&unit),
        };
        let started = match failure {
            Some(failure) => Err(failure),
            None => jobs.start_unattended(&unit).await,
        };
        if let Err(Failure { problem, .. }) = started {
            tracing::warn!(%unit, problem, "cannot start unit without the cluster");
        }
    }
}
