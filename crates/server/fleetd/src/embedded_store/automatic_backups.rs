//! Backs up the records every hour while they change, and otherwise twice a day.
//!
//! The clock of a machine may be wrong, and be corrected at any time. So the pauses between backups
//! are measured without it, and a backup that is dated in the future counts as the oldest.
//!
//! With `backup_recipients`, the directory may be copied anywhere at any time, so it never receives
//! plaintext.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use backup::{Output, Recipient};
use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::Offset;
use records::AccessList;
use store::Store;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use super::EmbeddedStore;
use crate::config::Config;

/// The longest interval between two backups.
const INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);
/// The limits of [`interval_for_changes`].
const MIN_INTERVAL: Duration = Duration::from_secs(60);
const BUSY_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The delay after a failure, for instance because the disk is full.
const RETRY_DELAY: Duration = Duration::from_secs(10 * 60);
/// The number of backups to keep.
const KEEP: usize = 5;
/// The last backup of each day is kept for so many days with backups.
const KEEP_DAYS: usize = 7;
/// The name of a complete backup: when it was made.
const NAME: &str = "%Y-%m-%dT%H%M%SZ.backup";
/// Follows the name of an encrypted backup.
const ENCRYPTED: &str = ".age";
/// The name of a backup that is being written.
const INCOMPLETE_NAME: &str = "incomplete.new";

/// Where and how backups are written.
pub(super) struct Target {
    directory: PathBuf,
    recipients: Vec<Recipient>,
    /// Holds a backup until it is encrypted. It is beside the store, which has the same plaintext.
    plaintext: PathBuf,
}

impl Target {
    pub(super) fn new(config: &Config) -> Self {
        Target {
            directory: directory(&config.store_dir),
            recipients: config.backup_recipients.clone(),
            plaintext: store::beside(&config.store_dir, ".unencrypted"),
        }
    }

    fn incomplete(&self) -> PathBuf {
        self.directory.join(INCOMPLETE_NAME)
    }

    fn remove_temporary_files(&self) {
        _ = fs::remove_file(self.incomplete());
        _ = fs::remove_file(&self.plaintext);
    }

    /// Writes the backup `path`, or its encrypted form. Returns the name of the file.
    async fn write(&self, store: &Store, path: PathBuf) -> anyhow::Result<PathBuf> {
        if self.recipients.is_empty() {
            write_and_check(store, &self.incomplete()).await?;
            self.complete(&path).await?;
            return Ok(path);
        }
        write_and_check(store, &self.plaintext).await?;
        self.encrypt(&self.plaintext, &path).await
    }

    /// Writes `source` as the encrypted form of the backup `path`, and removes `source`.
    async fn encrypt(&self, source: &Path, path: &Path) -> anyhow::Result<PathBuf> {
        let mut plaintext = fs::File::open(source)?;
        let file = os::file::create(&self.incomplete(), 0o600)?;
        let recipients = self.recipients.clone();
        let encrypt = move || {
            let mut output = Output::new(&file, &recipients)?;
            io::copy(&mut plaintext, &mut output)?;
            output.finish()?;
            file.sync_all()
        };
        os::task::spawn_blocking(encrypt).await??;
        let path = path.with_extension(format!("backup{ENCRYPTED}"));
        self.complete(&path).await?;
        fs::remove_file(source)?;
        Ok(path)
    }

    /// Gives the incomplete backup its name.
    async fn complete(&self, path: &Path) -> io::Result<()> {
        tokio::fs::rename(self.incomplete(), path).await?;
        tokio::fs::File::open(&self.directory)
            .await?
            .sync_all()
            .await
    }

    /// Encrypts the backups that were made before there were recipients.
    async fn encrypt_earlier(&self) {
        if self.recipients.is_empty() {
            return;
        }
        let backups = list(&self.directory, Timestamp::now());
        for Backup { path, .. } in backups.iter().filter(|it| !it.is_encrypted) {
            if let Err(error) = self.encrypt(path, path).await {
                self.remove_temporary_files();
                tracing::error!(path = %path.display(), error = &*error, "cannot encrypt an earlier backup");
            }
        }
    }
}

impl Drop for Target {
    /// fleetd may stop during a backup.
    fn drop(&mut self) {
        _ = fs::remove_file(&self.plaintext);
    }
}

async fn write_and_check(store: &Store, path: &Path) -> Result<(), store::Error> {
    store.backup(path).await?;
    store::check_backup(path).await
}

/// Backs up a store, whenever the last backup is old enough or one is `due`.
pub(super) async fn run(
    store: Store,
    target: Target,
    due: Arc<Notify>,
    errors: watch::Sender<Option<String>>,
) {
    // fleetd may have crashed during a backup
    target.remove_temporary_files();
    let backups = || list(&target.directory, Timestamp::now());
    let mut deadline = Instant::now() + time_left(&backups(), Timestamp::now());
    let mut saved_revision = None;
    loop {
        target.encrypt_earlier().await;
        let pause = interval_for_changes(&backups(), Timestamp::now());
        let is_due = timeout_at(deadline.min(Instant::now() + pause), due.notified())
            .await
            .is_ok();
        if backups().is_empty() {
            // begin backups only on a machine with a copy of the store: any other machine would
            // have to download all records
            store.wait_for_copy().await;
        } else {
            // continue even if this machine has lost its copy: a job may still fetch its latest
            // backup
            store.wait_for_records().await;
        }
        let revision = store.revision();
        if !is_due && revision == saved_revision && Instant::now() < deadline {
            continue;
        }
        match back_up(&store, &target, Timestamp::now()).await {
            Ok(path) => {
                tracing::info!(path = %path.display(), "backed up the cluster's store");
                errors.send_replace(None);
                (saved_revision, deadline) = (revision, Instant::now() + INTERVAL);
            }
            Err(error) => {
                tracing::error!(
                    error = &*error,
                    "backing up the cluster's store failed: retrying"
                );
                errors.send_replace(Some(format!("{error:#}")));
                deadline = Instant::now() + RETRY_DELAY;
            }
        }
    }
}

/// The interval between backups while the records change: the age of the oldest backup, from a
/// minute up to an hour. A new cluster, whose first backup is empty, thus gets backups after about
/// 1, 2, 4 and 8 minutes.
fn interval_for_changes(backups: &[Backup], now: Timestamp) -> Duration {
    let oldest = backups.iter().find_map(|backup| backup.age(now));
    oldest
        .unwrap_or_default()
        .clamp(MIN_INTERVAL, BUSY_INTERVAL)
}

impl EmbeddedStore {
    /// Backs up the store whenever the CA has been replaced: a new cluster would get the old one from
    /// an earlier backup.
    pub fn back_up_new_authorities(&self, mut lists: watch::Receiver<AccessList>) {
        let (due, mut latest) = (self.backup_due.clone(), lists.borrow().ca_generation());
        let follow = async move {
            while let Ok(list) = lists.wait_for(|list| list.ca_generation() > latest).await {
                latest = list.ca_generation();
                due.notify_one();
            }
        };
        os::task::spawn(self.closing.clone().run_until_cancelled_owned(follow));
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

/// The backups in a directory that root can read without a key.
pub(super) fn unencrypted(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let backups = list(directory, Timestamp::now()).into_iter();
    backups.filter_map(|backup| (!backup.is_encrypted).then_some(backup.path))
}

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Backup {
    /// When it was made, according to the clock of that time.
    time: Timestamp,
    path: PathBuf,
    is_encrypted: bool,
}

impl Backup {
    /// Returns `None` for a file that fleetd has not made.
    fn parse(path: PathBuf) -> Option<Backup> {
        let name = path.file_name()?.to_str()?;
        let is_encrypted = name.ends_with(ENCRYPTED);
        let name = name.strip_suffix(ENCRYPTED).unwrap_or(name);
        let time = DateTime::strptime(NAME, name).ok()?;
        let time = Offset::UTC.to_timestamp(time).ok()?;
        Some(Backup {
            time,
            path,
            is_encrypted,
        })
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
async fn back_up(store: &Store, target: &Target, now: Timestamp) -> anyhow::Result<PathBuf> {
    let directory = &target.directory;
    fs::create_dir_all(directory)?;
    let path = directory.join(now.strftime(NAME).to_string());
    // remove the temporary files after a failure, because they may have filled the disk
    let path = target
        .write(store, path)
        .await
        .inspect_err(|_| target.remove_temporary_files())?;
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
