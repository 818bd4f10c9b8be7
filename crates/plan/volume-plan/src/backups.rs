//! The rules about the backups of one unit.
//!
//! A backup has a *number*, which is higher than all numbers before it, so no clock orders backups. It
//! belongs to a *series*, which only one cluster continues, so clusters can share a repository.
//!
//! | file | decides |
//! |---|---|
//! | `schedule` | when a backup, a verification or a check is due |
//! | `history` | what the record notes about a backup, a restore and a removal |
//! | `choice` | which backup a restore takes |
//! | `retention` | which backups are removed without a request |

mod choice;
mod history;
mod retention;
mod schedule;

use model::volume::BackupRecord;
use serde::{Deserialize, Serialize};

pub use choice::{NoChoice, latest, to_restore};
pub use history::{begin, diverge, made, removed, restored};
pub use retention::expired;
pub use schedule::{check_interval, is_due, reschedule};

/// A backup in a repository.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Backup {
    /// The ID of restic's snapshot.
    pub id: String,
    /// The time of its data by its machine's clock, in seconds since the Unix epoch.
    pub time: u64,
    /// Its place among the backups.
    pub position: Position,
}

/// The place of a backup among others. A backup of 1.3.0 has the default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Position {
    /// The name of the series.
    pub series: String,
    /// Counts across all series.
    pub number: u64,
}

impl Backup {
    /// Returns a sort key that is greater for a later backup. The time decides only between backups
    /// with equal numbers, such as those of 1.3.0, which have none.
    pub fn order(&self) -> (u64, u64) {
        (self.position.number, self.time)
    }

    /// Whether the cluster with this record has made it.
    pub fn is_own(&self, record: &BackupRecord) -> bool {
        if self.position.series.is_empty() {
            self.time <= history::unnumbered_until(record)
        } else {
            record.history.series.contains(&self.position.series)
        }
    }

    fn is_recorded_as_latest(&self, record: &BackupRecord) -> bool {
        if history::ends_unnumbered(record) {
            self.position.series.is_empty() && self.time == record.backup.time
        } else {
            self.id == record.history.latest
        }
    }
}
