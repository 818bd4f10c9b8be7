//! What the record notes about a backup, a restore and a removal.
//!
//! `target` is the hash of the backup target; it is empty while backups go to other machines.
//!
//! A *series* is the numbered backups that one cluster has made of a unit. Backups of release 1.3.0
//! have neither a series nor a number.
//!
//! A target is *settled* once this cluster has restored from it, or has found only its own backups
//! there. Until then, backups of another cluster make the operator choose which one to restore.

use model::volume::BackupRecord;

use super::{Backup, Position};

/// Whether a machine with 1.3.0 has made the latest backup. That release updates `backup.time`, but
/// not the history.
pub(super) fn ends_unnumbered(record: &BackupRecord) -> bool {
    record.backup.time != record.history.latest_time
}

/// The time up to which backups without a number count as this cluster's own.
pub(super) fn unnumbered_until(record: &BackupRecord) -> u64 {
    let noted = record.history.unnumbered_until;
    if ends_unnumbered(record) {
        noted.max(record.backup.time)
    } else {
        noted
    }
}

/// Returns the position of the next backup in a repository. The record must be stored before that
/// backup is made. `random` names the first series.
pub fn begin(
    record: &mut BackupRecord,
    present: &[Backup],
    target: &str,
    random: &str,
) -> Position {
    if present.iter().all(|backup| backup.is_own(record)) {
        target.clone_into(&mut record.history.settled_target);
    }
    let series = &mut record.history.series;
    if series.is_empty() {
        series.push(random.to_owned());
    }
    Position {
        series: series.last().cloned().unwrap_or_default(),
        number: highest_number(record, present).saturating_add(1),
    }
}

/// Notes a complete backup.
pub fn made(record: &mut BackupRecord, backup: &Backup) {
    record.history.unnumbered_until = unnumbered_until(record);
    record.history.number = record.history.number.max(backup.position.number);
    record.history.latest.clone_from(&backup.id);
    (record.history.latest_time, record.backup.time) = (backup.time, backup.time);
}

/// Notes that the unit gets data which may lack something that its backups have. For example,
/// after a restore of backup 3 of 5, the backups up to number 5 no longer expire.
///
/// A machine that takes the unit from a lost holder passes a `new_series`. Its cluster may be a
/// rehearsal with a copy of the records, while the holder continues the present series.
pub fn diverge(record: &mut BackupRecord, new_series: Option<String>) {
    record.history.diverged_at = Some(record.history.number);
    record.history.series.extend(new_series);
}

/// Notes that the unit continues with one of `all` its backups. Unless that is the latest, the present
/// ones no longer expire.
pub fn restored(record: &mut BackupRecord, backup: &Backup, all: &[Backup], target: &str) {
    target.clone_into(&mut record.history.settled_target);
    let latest = super::latest(record, all, target).ok();
    record.history.number = highest_number(record, all);
    if latest != Some(backup) {
        diverge(record, None);
    }
    // a backup of another cluster becomes the latest; an older backup of this cluster does not
    let latest = if backup.is_own(record) {
        latest
    } else {
        Some(backup)
    };
    if let Some(latest) = latest {
        made(record, latest);
    }
}

/// Notes that an operator has deleted backups. If the latest was among them, this cluster's newest
/// remaining backup takes its place and counts as unverified. Without one, the entry is cleared.
pub fn removed(record: &mut BackupRecord, deleted: &[Backup], remaining: &[Backup]) {
    if deleted
        .iter()
        .any(|backup| backup.is_recorded_as_latest(record))
    {
        let own = remaining.iter().filter(|backup| backup.is_own(record));
        let latest = own.max_by_key(|backup| backup.order()).cloned();
        made(record, &latest.unwrap_or_default());
        (record.verification.time, record.verification.problem) = (0, String::new());
    }
}

fn highest_number(record: &BackupRecord, all: &[Backup]) -> u64 {
    let numbers = all.iter().map(|backup| backup.position.number);
    numbers.fold(record.history.number, u64::max)
}
