//! Which backup a restore takes when the operator names none.
//!
//! The *target* is the destination of the backups, and `all` are the unit's backups that were found
//! there. The *record* is what the registry remembers of them. It may be behind after a restore of
//! the registry, and is empty in a new cluster. A backup is *own* if this cluster has made it.

use model::deployment::{DataTask, Deployment};
use model::volume::BackupRecord;

use super::Backup;

/// Why no backup is known to be the latest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoChoice {
    /// No backup was found.
    None,
    /// The record names a backup that was not found.
    OutOfReach,
    /// Several series have backups, and any of them may have the wanted data.
    Ambiguous,
    /// All backups have data that an undo has rejected.
    Rejected,
}

/// Returns the [`latest`] backup whose data none of the `deployments` has rejected.
///
/// # Errors
/// The operator must choose.
pub fn to_restore<'a>(
    record: &BackupRecord,
    all: &'a [Backup],
    target: &str,
    deployments: &[Deployment],
) -> Result<&'a Backup, NoChoice> {
    let latest = latest(record, all, target)?;
    let earlier = all
        .iter()
        .filter(|backup| backup.is_own(record) && backup.order() < latest.order());
    let is_accepted = |backup: &&Backup| !deployments.iter().any(|undo| rejects(undo, backup, all));
    earlier
        .chain([latest])
        .filter(is_accepted)
        .max_by_key(|backup| backup.order())
        .ok_or(NoChoice::Rejected)
}

/// Whether the deployment `undo` is an undo that has rejected the data in a backup. An undo rejects
/// the backup that it makes before it begins. If it restores backup 3 when backups 4 and 5 exist,
/// it also rejects these two.
fn rejects(undo: &Deployment, backup: &Backup, all: &[Backup]) -> bool {
    if undo.undoes.is_none() {
        return false;
    }
    let mut done = undo.steps.iter().filter(|step| step.has_passed());
    done.any(|step| match &step.task {
        DataTask::Restore(restored) => {
            let is_after_restored = all
                .iter()
                .any(|other| other.id == restored.id && other.order() < backup.order());
            is_after_restored && backup.time <= undo.time
        }
        task => task.new_backup().is_some_and(|made| made.id == backup.id),
    })
}

/// Returns the latest of `all` backups of a unit. `target` is the hash of the backup target.
///
/// The newest one is not always right, because several clusters may have written to the target.
/// Their backups differ in their *series*, within which they are numbered. Backups of 1.3.0 have no
/// series.
///
/// # Errors
/// The operator must choose.
pub fn latest<'a>(
    record: &BackupRecord,
    all: &'a [Backup],
    target: &str,
) -> Result<&'a Backup, NoChoice> {
    let newest = all
        .iter()
        .max_by_key(|backup| backup.order())
        .ok_or(NoChoice::None)?;
    let is_record_empty = record.backup.time == 0;
    if is_record_empty {
        return is_one_history(all, newest)
            .then_some(newest)
            .ok_or(NoChoice::Ambiguous);
    }
    // Without series, the backups that a restored record lacks cannot be told from another
    // cluster's, so take the newest.
    let predates_series = record.history.series.is_empty() && newest.position.series.is_empty();
    if predates_series && newest.time >= record.backup.time {
        return Ok(newest);
    }
    // A target is settled once this cluster has restored from it, or has found only its own backups
    // there. Until then, foreign backups make the operator choose: a new cluster may have saved an
    // empty volume beside the backups of the lost one.
    let is_settled = record.history.settled_target == target;
    let has_foreign = all.iter().any(|backup| !backup.is_own(record));
    if has_foreign && !is_settled {
        return Err(NoChoice::Ambiguous);
    }
    // prefer a backup that is newer than the record, as after a restore of the records
    let is_unrecorded =
        |backup: &&Backup| backup.is_own(record) && backup.position.number > record.history.number;
    let unrecorded = all
        .iter()
        .filter(is_unrecorded)
        .max_by_key(|backup| backup.order());
    let recorded = all
        .iter()
        .find(|backup| backup.is_recorded_as_latest(record));
    unrecorded.or(recorded).ok_or(NoChoice::OutOfReach)
}

/// Whether all backups are in the series of `newest`. Backups of 1.3.0 count as its beginning if
/// they are older than every numbered backup, as in a cluster that was upgraded.
fn is_one_history(all: &[Backup], newest: &Backup) -> bool {
    let numbered = all
        .iter()
        .filter(|backup| !backup.position.series.is_empty());
    let precedes_series = |old: &Backup| {
        old.position.series.is_empty() && numbered.clone().all(|backup| backup.time > old.time)
    };
    all.iter()
        .all(|backup| backup.position.series == newest.position.series || precedes_series(backup))
}
