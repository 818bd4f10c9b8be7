//! The snapshots of a replicated volume. A snapshot has the same name on all machines.
//!
//! After a power cut, btrfs may show a received snapshot whose files are empty. So a snapshot counts only
//! when its file `NAME.ok` exists, which is created after all of it is on the disk. The time of that
//! file says how recent the snapshot is known to be.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::command::{command, output, run, space, sync};
use super::pool::{BACKUP_PREFIX, LIVE, Pool};
use crate::unix_time;

pub(super) const DIRECTORY: &str = "snapshots";

/// A file with this prefix names the snapshots from which another machine can continue.
const PIN_PREFIX: &str = "pin-";

/// Snapshots stay for this long, so that two replicas have one in common after a failover.
const KEEP_RECENT: Duration = Duration::from_secs(5);

/// How long the snapshots of an absent machine stay; the second time holds when space is short.
const KEEP_PINNED: [Duration; 2] = [Duration::from_secs(24 * 3600), Duration::from_secs(60)];

/// The name of a snapshot. A later one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) generation: u64,
    /// The holder's time just before it, in milliseconds since the Unix epoch.
    pub(super) number: u64,
}

impl Snapshot {
    fn parse(name: &str) -> Option<Snapshot> {
        let (generation, number) = name.split_once('-')?;
        Some(Snapshot {
            generation: generation.parse().ok()?,
            number: number.parse().ok()?,
        })
    }

    /// Its path in the image.
    pub(super) fn path(self) -> String {
        format!("{DIRECTORY}/{self}")
    }

    pub(super) fn time(self) -> Duration {
        Duration::from_millis(self.number)
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.generation, self.number)
    }
}

impl Pool {
    /// The complete snapshots, the oldest first.
    pub(super) fn snapshots(&self) -> Result<Vec<Snapshot>> {
        let mut all = self.all_snapshots()?;
        all.retain(|it| self.mark(*it).exists());
        Ok(all)
    }

    fn all_snapshots(&self) -> Result<Vec<Snapshot>> {
        let entries = fs::read_dir(self.path(DIRECTORY)).into_iter().flatten();
        let names = entries.map(|it| Ok(Snapshot::parse(&it?.file_name().to_string_lossy())));
        let mut all = Vec::from_iter(names.collect::<Result<Vec<_>>>()?.into_iter().flatten());
        all.sort();
        Ok(all)
    }

    fn mark(&self, snapshot: Snapshot) -> PathBuf {
        self.path(&format!("{}.ok", snapshot.path()))
    }

    /// Lets a snapshot count that is on the disk, and notes the time before which it has all writes.
    pub(super) fn confirm(&self, snapshot: Snapshot, complete_until: Duration) -> Result<()> {
        let mark = File::create(self.mark(snapshot)).and_then(|mark| {
            mark.set_modified(SystemTime::UNIX_EPOCH + complete_until)?;
            mark.sync_all()
        });
        mark.context("cannot record a snapshot")
    }

    pub(super) fn complete_until(&self, snapshot: Snapshot) -> Duration {
        let noted = fs::metadata(self.mark(snapshot)).and_then(|it| it.modified());
        noted.map_or(snapshot.time(), crate::since_epoch)
    }

    /// Whether a snapshot holds deleted data although no replica has asked for a new one lately.
    pub(super) fn has_abandoned_snapshot(&self) -> Result<bool> {
        let is_old = |it: &Snapshot| it.time() + KEEP_PINNED[1] < unix_time();
        self.snapshots()?
            .pop()
            .filter(is_old)
            .map_or(Ok(false), |it| self.has_changed_since(it))
    }

    /// Deletes all that only shortens copies and restores, and waits until its space is free.
    pub(super) fn free_space(&self) -> Result<()> {
        self.delete_backups()?;
        self.delete_snapshots()?;
        sync(&self.path(""))?;
        run!("btrfs", "subvolume", "sync", self.path(""))?;
        sync(&self.path(""))
    }

    pub(super) fn delete_backups(&self) -> Result<()> {
        self.names(BACKUP_PREFIX)?
            .iter()
            .try_for_each(|it| self.delete(it))
    }

    /// Takes a snapshot of `live`.
    pub(super) fn take_snapshot(&self, generation: u64) -> Result<Snapshot> {
        let next = self.all_snapshots()?.last().map_or(0, |it| it.number + 1);
        let number = next.max(u64::try_from(unix_time().as_millis())?);
        let snapshot = Snapshot { generation, number };
        run!(
            "btrfs",
            "subvolume",
            "snapshot",
            "-r",
            self.path(LIVE),
            self.path(&snapshot.path())
        )?;
        self.confirm(snapshot, snapshot.time()).map(|()| snapshot)
    }

    /// Whether `live` has changed since a snapshot of it. Only changes on the disk count.
    pub(super) fn has_changed_since(&self, snapshot: Snapshot) -> Result<bool> {
        let list = run!("btrfs", "subvolume", "list", "-c", self.path(""))?;
        let (changed, created) = (
            field(&list, LIVE, "gen"),
            field(&list, &snapshot.path(), "cgen"),
        );
        Ok(changed.is_none() || changed > created)
    }

    /// Writes all changes to the disk. Returns a number that is the same if there were none.
    pub(super) fn flush(&self) -> Result<Option<u64>> {
        sync(&self.path(""))?;
        let device = self.device().unwrap_or_default();
        let statistics =
            fs::read_to_string(format!("{}/stat", device.replace("/dev/", "/sys/block/")));
        // the sectors that were written
        Ok(statistics
            .ok()
            .and_then(|it| it.split_whitespace().nth(6)?.parse().ok()))
    }

    /// Keeps snapshots for another machine. In a full image that fails, and only costs a full copy.
    pub(super) fn pin(&self, name: &str, snapshots: &[Snapshot]) {
        let text = String::from_iter(snapshots.iter().map(|it| format!("{it}\n")));
        let _ = fs::write(self.path(&format!("{PIN_PREFIX}{name}")), text);
    }

    /// Keeps only this snapshot, for the holder that has sent it.
    pub(super) fn pin_only(&self, holder: &str, snapshot: Snapshot) -> Result<()> {
        let others = self
            .names(PIN_PREFIX)?
            .into_iter()
            .filter(|it| !it.ends_with(holder));
        others.for_each(|it| drop(fs::remove_file(self.path(&it))));
        self.pin(holder, &[snapshot]);
        Ok(())
    }

    /// Lets the time of all pins begin again.
    pub(super) fn renew_pins(&self) -> Result<()> {
        let renew = |pin: &String| File::open(self.path(pin))?.set_modified(SystemTime::now());
        self.names(PIN_PREFIX)?
            .iter()
            .for_each(|it| drop(renew(it)));
        Ok(())
    }

    /// The share of the image that is in use, in percent.
    pub(super) fn usage(&self) -> Result<u64> {
        let (free, total) = space(&self.path(""))?;
        Ok(100 - 100 * free / total.max(1))
    }

    /// Deletes the snapshots that no machine needs beside `newest`, and those that are incomplete.
    pub(super) fn prune(&self, newest: Snapshot) -> Result<()> {
        let is_short = self.usage()? > 80;
        let mut kept = BTreeSet::from([newest]);
        for pin in self.names(PIN_PREFIX)?.iter().map(|it| self.path(it)) {
            let age = fs::metadata(&pin)?
                .modified()?
                .elapsed()
                .unwrap_or_default();
            if age < KEEP_PINNED[usize::from(is_short)] {
                kept.extend(fs::read_to_string(pin)?.lines().filter_map(Snapshot::parse));
            }
        }
        let is_recent = |it: &Snapshot| unix_time() < it.time() + KEEP_RECENT;
        kept.extend(
            self.snapshots()?
                .into_iter()
                .filter(|it| !is_short && is_recent(it)),
        );
        if is_short {
            self.delete_backups()?;
        }
        self.delete_snapshots_where(|it| *it > newest || !kept.contains(it))
    }

    pub(super) fn delete_incomplete_snapshots(&self) -> Result<()> {
        let complete = self.snapshots()?;
        self.delete_snapshots_where(|it| !complete.contains(it))
    }

    pub(super) fn delete_snapshots(&self) -> Result<()> {
        self.delete_snapshots_where(|_| true)
    }

    fn delete_snapshots_where(&self, is_selected: impl Fn(&Snapshot) -> bool) -> Result<()> {
        let selected = self.all_snapshots()?.into_iter().filter(is_selected);
        let paths = Vec::from_iter(selected.map(|it| self.path(&it.path())));
        if !paths.is_empty() {
            output(command!("btrfs", "subvolume", "delete").args(&paths))?;
        }
        // a mark without its snapshot means nothing
        paths
            .iter()
            .for_each(|it| drop(fs::remove_file(it.with_extension("ok"))));
        Ok(())
    }
}

/// Reads a number from a line such as `ID 256 gen 10 cgen 7 top level 5 path live`.
fn field(list: &str, path: &str, name: &str) -> Option<u64> {
    let line = list
        .lines()
        .find(|it| it.split_once(" path ").is_some_and(|it| it.1 == path))?;
    line.split(' ')
        .skip_while(|it| *it != name)
        .nth(1)?
        .parse()
        .ok()
}
