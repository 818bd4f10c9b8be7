//! Which backups are removed without a request.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use model::volume::BackupRecord;

use super::Backup;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

const KEEP_LAST: usize = 10;

/// The length of a period, and how many periods keep their last backup. Only periods with a backup
/// count, so a clock that jumps costs one period.
const KEEP_PERIODS: [(u64, usize); 4] = [(HOUR, 24), (DAY, 14), (7 * DAY, 8), (31 * DAY, 12)];

/// Returns the backups that may be removed from a repository, the latest first.
///
/// Nothing expires unless the latest backup is in that repository, and is not known to be damaged.
/// Only backups from which it descends expire. The IDs in `needed` are kept, because an undo may
/// return to them.
pub fn expired<'a>(
    record: &BackupRecord,
    present: &'a [Backup],
    needed: &[&str],
) -> Vec<&'a Backup> {
    let has_latest = present
        .iter()
        .any(|backup| backup.is_recorded_as_latest(record));
    if !has_latest || !record.verification.problem.is_empty() {
        return Vec::new();
    }
    let is_ancestor = |backup: &&Backup| {
        let (position, history) = (&backup.position, &record.history);
        // a backup by fleetd 1.3.0 has no series
        let is_in_current_series =
            position.series.is_empty() || history.series.last() == Some(&position.series);
        // after a restore of backup 3 of 5, `diverged_at` is 5, and only 6 and later may expire
        let is_after_divergence = history.diverged_at.is_none_or(|at| position.number > at);
        backup.is_own(record) && is_in_current_series && is_after_divergence
    };
    let mut ancestors = Vec::from_iter(present.iter().filter(is_ancestor));
    ancestors.sort_by_key(|backup| Reverse(backup.order()));
    let mut kept = BTreeSet::from_iter(ancestors.iter().take(KEEP_LAST).map(|backup| &backup.id));
    for (length, count) in KEEP_PERIODS {
        let mut periods = BTreeSet::new();
        let last_of_period = ancestors
            .iter()
            .filter(|backup| periods.insert(backup.time / length));
        kept.extend(last_of_period.take(count).map(|backup| &backup.id));
    }
    ancestors.retain(|backup| !kept.contains(&backup.id) && !needed.contains(&backup.id.as_str()));
    ancestors
}
