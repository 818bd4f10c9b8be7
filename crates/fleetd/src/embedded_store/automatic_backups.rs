//! Backs up the records at fixed intervals.
//!
//! The clock of a machine may be wrong, and be corrected at any time. So the pauses between backups
//! are measured without it, and a backup that is dated in the future counts as the oldest.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::Offset;
use store::Store;
use tokio::time::sleep;

/// The interval between two backups.
const INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);
/// The delay after a failure, for instance because the disk is full.
const RETRY_DELAY: Duration = Duration::from_secs(10 * 60);
/// The number of backups to keep.
const KEEP: usize = 5;
/// The last backup of each day is kept for so many days with backups.
const KEEP_DAYS: usize = 7;
/// The name of a complete backup: when it was made.
const NAME: &str = "%Y-%m-%dT%H%M%SZ.backup";
/// The name of a backup that is being written.
const INCOMPLETE_NAME: &str = "incomplete.new";

/// Backs up a store to `directory`, whenever the last backup is old enough.
pub(super) async fn run(store: Store, directory: PathBuf) {
    let mut pause = time_left(&list(&directory, Timestamp::now()), Timestamp::now());
    loop {
        sleep(pause).await;
        pause = match back_up(&store, &directory, Timestamp::now()).await {
            Ok(path) => {
                tracing::info!(path = %path.display(), "backed up the cluster's store");
                INTERVAL
            }
            Err(error) => {
                tracing::error!(
                    error = &*error,
                    "backing up the cluster's store failed: retrying"
                );
                RETRY_DELAY
            }
        }
    }
}

/// The directory for the backups of the store in `store_dir`.
pub(super) fn directory(store_dir: &Path) -> PathBuf {
    store_dir.with_file_name("backups")
}

/// The age of the latest backup in a directory.
pub(super) fn latest_age(directory: &Path) -> Option<Duration> {
    let now = Timestamp::now();
    list(directory, now).last()?.age(now)
}

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Backup {
    /// When it was made, according to the clock of that time.
    time: Timestamp,
    path: PathBuf,
}

impl Backup {
    /// Returns `None` for a file that fleetd has not made.
    fn parse(path: PathBuf) -> Option<Backup> {
        let time = DateTime::strptime(NAME, path.file_name()?.to_str()?).ok()?;
        let time = Offset::UTC.to_timestamp(time).ok()?;
        Some(Backup { time, path })
    }

    /// Returns `None` for a backup that is dated in the future.
    fn age(&self, now: Timestamp) -> Option<Duration> {
        now.duration_since(self.time).try_into().ok()
    }

    fn day(&self) -> Date {
        Offset::UTC.to_datetime(self.time).date()
    }
}

/// The time until the next backup: the interval at most, whatever the clock says.
fn time_left(backups: &[Backup], now: Timestamp) -> Duration {
    let age = backups.last().and_then(|last| last.age(now));
    age.map_or(Duration::ZERO, |age| INTERVAL.saturating_sub(age))
}

/// Writes a backup. Removes old ones when it is complete.
async fn back_up(
    store: &Store,
    directory: &Path,
    now: Timestamp,
) -> Result<PathBuf, Box<dyn std::error::Error + Send + Sync>> {
    fs::create_dir_all(directory)?;
    let path = directory.join(now.strftime(NAME).to_string());
    let incomplete = directory.join(INCOMPLETE_NAME);
    let written = async {
        store.backup(&incomplete).await?;
        store::check_backup(&incomplete).await
    };
    if let Err(error) = written.await {
        // it may have filled the disk
        _ = fs::remove_file(&incomplete);
        return Err(error.into());
    }
    tokio::fs::rename(&incomplete, &path).await?;
    tokio::fs::File::open(directory).await?.sync_all().await?;
    for old in surplus(&list(directory, now)) {
        if let Err(error) = fs::remove_file(&old.path) {
            tracing::warn!(path = %old.path.display(), %error, "cannot remove an old backup");
        }
    }
    Ok(path)
}

/// The complete backups, oldest first.
fn list(directory: &Path, now: Timestamp) -> Vec<Backup> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let paths = entries.unwrap_or_default().into_iter();
    let mut backups: Vec<Backup> = paths
        .filter_map(|entry| Backup::parse(entry.path()))
        .collect();
    backups.sort_by_key(|backup| (backup.time <= now, backup.time));
    backups
}

/// The backups that are not needed any more.
fn surplus(backups: &[Backup]) -> Vec<&Backup> {
    let mut days = BTreeSet::new();
    let is_surplus = |(newer, backup): &(usize, &Backup)| {
        let is_last_of_day = days.insert(backup.day());
        let is_needed = *newer < KEEP || (is_last_of_day && days.len() <= KEEP_DAYS);
        !is_needed
    };
    let latest_first = backups.iter().rev().enumerate();
    let surplus = latest_first.filter(is_surplus);
    surplus.map(|(_, backup)| backup).collect()
}
