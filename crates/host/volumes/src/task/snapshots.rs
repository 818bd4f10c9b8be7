//! The snapshots of a replicated volume. A snapshot has the same name on all machines.
//!
//! After a power cut, btrfs may show a received snapshot whose files are empty. So a snapshot
//! counts as complete only when its file `NAME.ok` exists, which is created after all of it is on
//! the disk. The time of that file says how recent the snapshot is known to be, and its content is
//! a [`Note`].
//!
//! A *pin* is a file that keeps the snapshots which another machine also has, so that only a
//! difference needs to be sent to it. If m1 holds the volume and has sent snapshot 8 to m2, it pins
//! 8 for m2. Snapshot 8 then outlives 9 and 10, until m2 has a newer one or the pin expires.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use model::volume::{Fidelity, Replica, State};
use os::command;
use os::program::Run;
use serde::{Deserialize, Serialize};
use volume_plan::space::Pressure;

use super::command::{output, run, sync};
use super::owners::Owners;
use super::pool::{BACKUP_PREFIX, Pool, SNAPSHOTS};
use super::subvolumes::Nested;
use crate::files::space;
use crate::unix_time;

/// A file with this prefix names the snapshots from which another machine can continue.
const PIN_PREFIX: &str = "pin-";

/// Snapshots stay for this long, so that two replicas have one in common after a failover.
const KEEP_RECENT: Duration = Duration::from_secs(5);

/// The wait for the space of deleted subvolumes ends if none has become free in this time.
const CLEANING_PATIENCE: Duration = Duration::from_secs(20);

/// What a machine knows of a snapshot beside its name. 1.3.0 wrote no notes.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Note {
    /// The generation that it belongs to, with its origin and branch.
    pub(super) of: State,
    /// The users and groups of its holder, whose IDs may differ on another machine.
    pub(super) owners: Owners,
    /// On the holder: the subvolumes within `live` that [`Pool::capture`] has copied into it.
    pub(super) nested: Nested,
    /// See [`compare`](super::compare).
    pub(super) fidelity: Fidelity,
}

/// The name of a snapshot. A later one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) generation: u64,
    /// The holder's time just before it, in milliseconds since the Unix epoch. If the clock was set
    /// back, it is one more than the previous number.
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
        format!("{SNAPSHOTS}/{self}")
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
        all.retain(|snapshot| self.mark(*snapshot).exists());
        Ok(all)
    }

    /// The snapshots including incomplete ones, the oldest first.
    fn all_snapshots(&self) -> Result<Vec<Snapshot>> {
        let Ok(entries) = fs::read_dir(self.path(SNAPSHOTS)) else {
            return Ok(Vec::new());
        };
        let mut all: Vec<Snapshot> = Vec::new();
        for entry in entries {
            let name = entry?.file_name();
            all.extend(Snapshot::parse(&name.to_string_lossy()));
        }
        all.sort();
        Ok(all)
    }

    fn mark(&self, snapshot: Snapshot) -> PathBuf {
        self.path(&format!("{}.ok", snapshot.path()))
    }

    /// Marks a snapshot as complete. All of it must be on the disk.
    pub(super) fn accept(
        &self,
        snapshot: Snapshot,
        note: &Note,
        complete_until: Duration,
    ) -> Result<()> {
        let (mark, note) = (self.mark(snapshot), serde_json::to_vec(note)?);
        let new = mark.with_file_name("new");
        let written = File::create(&new).and_then(|mut file| {
            file.write_all(&note)?;
            file.set_modified(SystemTime::UNIX_EPOCH + complete_until)?;
            fs::rename(&new, &mark)?;
            file.sync_all()
        });
        written.context("cannot record a snapshot")
    }

    pub(super) fn note(&self, snapshot: Snapshot) -> Note {
        serde_json::from_slice(&fs::read(self.mark(snapshot)).unwrap_or_default())
            .unwrap_or_default()
    }

    pub(super) fn state(&self, snapshot: Snapshot) -> State {
        State {
            generation: snapshot.generation,
            ..self.note(snapshot).of.at(snapshot.number)
        }
    }

    /// Describes the newest snapshot.
    pub(super) fn replica(&self) -> Result<Replica> {
        let describe = |snapshot| Replica {
            fidelity: self.note(snapshot).fidelity,
            ..Replica::of(self.state(snapshot), self.complete_until(snapshot))
        };
        Ok(self.snapshots()?.pop().map(describe).unwrap_or_default())
    }

    /// The fidelity of the newest snapshot, which the next difference inherits.
    pub(super) fn fidelity(&self) -> Result<Fidelity> {
        let newest = self.snapshots()?.pop();
        Ok(newest.map_or(Fidelity::Unknown, |newest| self.note(newest).fidelity))
    }

    /// The time before which a snapshot has all writes.
    pub(super) fn complete_until(&self, snapshot: Snapshot) -> Duration {
        let noted = fs::metadata(self.mark(snapshot)).and_then(|metadata| metadata.modified());
        noted.map_or(snapshot.time(), crate::since_epoch)
    }

    /// Whether the newest snapshot only wastes space: no replica has asked for a new one lately,
    /// and it keeps data that `live` has changed or deleted since.
    pub(super) fn has_abandoned_snapshot(&self) -> Result<bool> {
        let Some(newest) = self.snapshots()?.pop() else {
            return Ok(false);
        };
        let is_old = self.complete_until(newest) + Pressure::Full.pin_time() < unix_time();
        Ok(is_old && self.has_changed_since(newest)?)
    }

    /// Deletes the snapshots and local backups, which only speed up copies and restores, and waits
    /// until their space is free.
    pub(super) fn free_space(&self) -> Result<()> {
        self.free_space_beside(None)
    }

    /// As [`free_space`](Self::free_space), and keeps one snapshot.
    pub(super) fn free_space_beside(&self, kept: Option<Snapshot>) -> Result<()> {
        self.delete_backups()?;
        self.delete_compared()?;
        self.delete_snapshots_where(|snapshot| Some(*snapshot) != kept)?;
        self.wait_for_cleaning()
    }

    /// Waits while btrfs frees the space of deleted subvolumes, and gives up when the free space
    /// stops growing. The cleaning may never finish, as when a process still uses a subvolume, and
    /// the caller holds the lock that is needed to grow the image.
    fn wait_for_cleaning(&self) -> Result<()> {
        let (root, mut free_before) = (self.path(""), None);
        loop {
            // unlike syncfs(2), this wakes the thread that frees the space
            run!("btrfs", "filesystem", "sync", &root)?;
            let free = space(&root)?.free;
            if free_before.is_some_and(|before| free <= before) {
                return Ok(());
            }
            match command!("btrfs", "subvolume", "sync", &root).run_blocking(CLEANING_PATIENCE) {
                Ok(_) => return sync(&root),
                Err(error) if error.kind() == ErrorKind::TimedOut => free_before = Some(free),
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(super) fn delete_backups(&self) -> Result<()> {
        self.names(BACKUP_PREFIX)?
            .iter()
            .try_for_each(|name| self.delete(name))
    }

    /// Takes a snapshot of `live`. Its number is higher than any that a replica has, whatever the clock
    /// says. `theirs` are the snapshots of the replica that asks.
    pub(super) fn take_snapshot(
        &self,
        of: State,
        owners: Owners,
        theirs: &[Snapshot],
    ) -> Result<Snapshot> {
        let pinned = self
            .names(PIN_PREFIX)?
            .into_iter()
            .flat_map(|pin| self.read_pin(&pin));
        let known = pinned
            .chain(self.all_snapshots()?)
            .chain(theirs.iter().copied());
        let now = unix_time();
        let number = known
            .filter(|snapshot| snapshot.generation == of.generation)
            .map(|snapshot| snapshot.number.saturating_add(1))
            .fold(u64::try_from(now.as_millis())?, u64::max);
        let snapshot = Snapshot {
            generation: of.generation,
            number,
        };
        let nested = self.capture(&snapshot.path())?;
        let note = Note {
            of,
            owners,
            nested,
            fidelity: Fidelity::Exact,
        };
        self.accept(snapshot, &note, now).map(|()| snapshot)
    }

    /// Whether `live` has changed since a snapshot of it. Only changes on the disk count.
    pub(super) fn has_changed_since(&self, snapshot: Snapshot) -> Result<bool> {
        self.differs_from(&snapshot.path(), &self.note(snapshot).nested)
    }

    /// Writes all changes to the disk. Returns a number that is the same if there were none.
    pub(super) fn flush(&self) -> Result<Option<u64>> {
        sync(&self.path(""))?;
        let device = self.device().unwrap_or_default();
        let statistics =
            fs::read_to_string(format!("{}/stat", device.replace("/dev/", "/sys/block/")));
        // the seventh field counts the sectors that were written
        Ok(statistics
            .ok()
            .and_then(|line| line.split_whitespace().nth(6)?.parse().ok()))
    }

    /// Keeps snapshots for another machine. In a full image that fails, and only costs a full copy.
    pub(super) fn pin(&self, name: &str, snapshots: &[Snapshot]) {
        let text = String::from_iter(snapshots.iter().map(|snapshot| format!("{snapshot}\n")));
        let _ = fs::write(self.path(&format!("{PIN_PREFIX}{name}")), text);
    }

    fn read_pin(&self, file: &str) -> Vec<Snapshot> {
        let text = fs::read_to_string(self.path(file)).unwrap_or_default();
        text.lines().filter_map(Snapshot::parse).collect()
    }

    /// The latest snapshot that this machine has begun to send to another one, if it knows that.
    pub(super) fn last_sent(&self, name: &str) -> Option<Snapshot> {
        self.read_pin(&format!("{PIN_PREFIX}{name}")).pop()
    }

    /// Pins a snapshot for the holder that has sent it, and removes all other pins.
    pub(super) fn pin_only(&self, holder: &str, snapshot: Snapshot) -> Result<()> {
        let others = self
            .names(PIN_PREFIX)?
            .into_iter()
            .filter(|pin| !pin.ends_with(holder));
        others.for_each(|pin| drop(fs::remove_file(self.path(&pin))));
        self.pin(holder, &[snapshot]);
        Ok(())
    }

    /// Resets the age of all pins, which postpones their expiry.
    pub(super) fn renew_pins(&self) -> Result<()> {
        let renew = |pin: &String| File::open(self.path(pin))?.set_modified(SystemTime::now());
        self.names(PIN_PREFIX)?
            .iter()
            .for_each(|pin| drop(renew(pin)));
        Ok(())
    }

    pub(super) fn pressure(&self) -> Result<Pressure> {
        Ok(space(&self.path(""))?.pressure())
    }

    /// Deletes all snapshots except `newest` and the earlier ones that are recent or have an
    /// unexpired pin. If space is short, being recent is not enough, and the local backups are
    /// deleted too.
    pub(super) fn prune(&self, newest: Snapshot) -> Result<()> {
        let pressure = self.pressure()?;
        let is_short = pressure >= Pressure::Short;
        let mut kept = BTreeSet::from([newest]);
        for pin in self.names(PIN_PREFIX)? {
            let age = fs::metadata(self.path(&pin))?
                .modified()?
                .elapsed()
                .unwrap_or_default();
            if age < pressure.pin_time() {
                kept.extend(self.read_pin(&pin));
            }
        }
        let is_recent = |snapshot: &Snapshot| {
            unix_time().abs_diff(self.complete_until(*snapshot)) < KEEP_RECENT
        };
        kept.extend(
            self.snapshots()?
                .into_iter()
                .filter(|snapshot| !is_short && is_recent(snapshot)),
        );
        if is_short {
            self.delete_backups()?;
        }
        self.delete_compared()?;
        self.delete_snapshots_where(|snapshot| *snapshot > newest || !kept.contains(snapshot))
    }

    pub(super) fn delete_incomplete_snapshots(&self) -> Result<()> {
        let complete = self.snapshots()?;
        self.delete_snapshots_where(|snapshot| !complete.contains(snapshot))
    }

    pub(super) fn delete_snapshots(&self) -> Result<()> {
        self.delete_snapshots_where(|_| true)
    }

    fn delete_snapshots_where(&self, is_selected: impl Fn(&Snapshot) -> bool) -> Result<()> {
        let selected = self.all_snapshots()?.into_iter().filter(is_selected);
        let paths = Vec::from_iter(selected.map(|snapshot| self.path(&snapshot.path())));
        if !paths.is_empty() {
            output(command!("btrfs", "subvolume", "delete").args(&paths))?;
        }
        // ignore failures: a mark without its snapshot means nothing
        paths
            .iter()
            .for_each(|path| drop(fs::remove_file(path.with_extension("ok"))));
        Ok(())
    }
}
