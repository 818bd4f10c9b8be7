//! Which backup a restore takes when the operator names none.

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
}

/// Returns the latest of `all` backups of a unit. `target` is the hash of the backup target.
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
        .max_by_key(|it| it.order())
        .ok_or(NoChoice::None)?;
    // an upgraded cluster continues the backups of 1.3.0 with a series
    let numbered = all.iter().filter(|it| !it.position.series.is_empty());
    let precedes_series = |old: &Backup| {
        old.position.series.is_empty() && numbered.clone().all(|it| it.time > old.time)
    };
    if record.backup.time == 0 {
        let is_one_series = all
            .iter()
            .all(|it| it.position.series == newest.position.series || precedes_series(it));
        return is_one_series.then_some(newest).ok_or(NoChoice::Ambiguous);
    }
    // restored records of 1.3.0 lack its later backups, and nothing tells those from another cluster's
    if record.history.series.is_empty()
        && newest.position.series.is_empty()
        && newest.time >= record.backup.time
    {
        return Ok(newest);
    }
    // a new cluster may have saved an empty volume beside the backups of the lost one
    if record.history.settled_target != target && !all.iter().all(|it| it.is_own(record)) {
        return Err(NoChoice::Ambiguous);
    }
    // restored records lack the backups that were made after them
    let is_unrecorded =
        |it: &&Backup| it.is_own(record) && it.position.number > record.history.number;
    let unrecorded = all.iter().filter(is_unrecorded).max_by_key(|it| it.order());
    let recorded = all.iter().find(|it| it.is_recorded_as_latest(record));
    unrecorded.or(recorded).ok_or(NoChoice::OutOfReach)
}
