//! Compares a replica with its holder's data, unless the replica is known to be *exact*.
//!
//! Holders up to 1.6.0 could send zeros in place of data; see [`source`](super::source). Each later
//! snapshot inherits those zeros, because only differences are sent. So both machines compute a
//! [digest](super::digest) of one snapshot, while further snapshots keep arriving:
//!
//! ```text
//! replica                                 holder
//! opens Session::Digest for snapshot 8 -> takes a private snapshot of 8, and accepts
//! takes a private snapshot of 8
//! reads it, and receives 9, 10, ...       reads it, and sends 9, 10, ...
//! compares                             <- answers with its digest
//! ```
//!
//! A private snapshot outlives the pruning of its original, and `btrfs send` never reads it.

use std::fs::File;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use model::MachineId;
use model::volume::VolumeName;

use super::command::{lock, run};
use super::digest::Digest;
use super::pool::{COMPARED_PREFIX, Pool};
use super::snapshots::Snapshot;
use super::{Report, connect, read_line, report, write_line};
use crate::protocol::Session;

/// The first delay after a failed attempt. It doubles, because an attempt may read all data.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How far a replica's comparison is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// The machines are reading.
    Pending,
    /// No comparison is possible at present: the holder has an earlier release, its fleetd is
    /// down, an image is full, or a file cannot be read.
    Unknown,
    Exact,
    Different,
}

/// The attempts of a replica to compare itself with one holder.
pub(super) struct Comparison {
    /// The thread that reads, and returns whether the digests are equal.
    running: Option<JoinHandle<Result<bool>>>,
    retry_at: Instant,
    retry_delay: Duration,
}

impl Comparison {
    pub(super) fn new() -> Comparison {
        Comparison {
            running: None,
            retry_at: Instant::now(),
            retry_delay: FIRST_RETRY_DELAY,
        }
    }

    /// Starts an attempt if one is due, or looks at the running one. `newest` is the snapshot that
    /// the holder has just sent or confirmed, and which it therefore still has.
    pub(super) fn advance(
        &mut self,
        pool: &Pool,
        volume: &VolumeName,
        holder: &MachineId,
        newest: Snapshot,
    ) -> Result<Finding> {
        let attempt = match self.running.take() {
            None if Instant::now() < self.retry_at => return Ok(Finding::Unknown),
            None => start(pool, volume, holder, newest),
            Some(thread) if !thread.is_finished() => Ok(thread),
            Some(thread) => match thread.join() {
                Ok(Ok(true)) => return Ok(Finding::Exact),
                Ok(Ok(false)) => return Ok(Finding::Different),
                Ok(Err(error)) => Err(error),
                Err(_) => Err(anyhow!("its thread has panicked")),
            },
        };
        match attempt {
            Ok(thread) => {
                self.running = Some(thread);
                Ok(Finding::Pending)
            }
            Err(error) => {
                self.retry_at = Instant::now() + self.retry_delay;
                self.retry_delay *= 2;
                report(&Report::NotCompared(format!("{error:#}"))).map(|()| Finding::Unknown)
            }
        }
    }
}

/// The caller has the lock of the volume.
fn start(
    pool: &Pool,
    volume: &VolumeName,
    holder: &MachineId,
    snapshot: Snapshot,
) -> Result<JoinHandle<Result<bool>>> {
    let session = Session::Digest(volume.clone(), snapshot.generation, snapshot.number);
    let mut connection = connect::open(holder, &session)?;
    let private = PrivateSnapshot::take(pool, snapshot)?;
    Ok(std::thread::spawn(move || {
        let ours = private.digest()?;
        Ok(ours == read_line(&mut connection)?)
    }))
}

/// Serves [`Session::Digest`].
pub(super) fn send_digest(volume: &VolumeName, snapshot: Snapshot) -> Result<()> {
    let (pool, lock) = (Pool::require(volume)?, lock(volume)?);
    let private = PrivateSnapshot::take(&pool, snapshot)?;
    drop(lock);
    let mut output = connect::accept()?;
    write_line(&mut output, &private.digest()?)
}

/// A snapshot of a snapshot. [`Pool::prune`] deletes it when this value is gone.
struct PrivateSnapshot {
    pool: Pool,
    name: String,
    /// Its directory, which is locked.
    _lock: File,
}

impl PrivateSnapshot {
    fn take(pool: &Pool, of: Snapshot) -> Result<PrivateSnapshot> {
        ensure!(!pool.is_full()?, "its image is full");
        let name = format!("{COMPARED_PREFIX}{}", crate::random_text(8)?);
        let path = pool.path(&name);
        // not read-only, or `btrfs receive` could take it for the received snapshot
        run!(
            "btrfs",
            "subvolume",
            "snapshot",
            pool.path(&of.path()),
            &path
        )?;
        let lock = File::open(path)?;
        lock.lock()?;
        Ok(PrivateSnapshot {
            pool: pool.clone(),
            name,
            _lock: lock,
        })
    }

    /// Fails as soon as the snapshot is deleted, because an open file would keep its space.
    fn digest(self) -> Result<Digest> {
        let path = self.pool.path(&self.name);
        Digest::of(&path, || path.metadata().map(drop)).context("cannot read a snapshot")
    }
}

impl Pool {
    /// Deletes the private snapshots whose comparisons have ended. In a full image it deletes all,
    /// because they keep the data that the unit has overwritten since.
    pub(super) fn delete_compared(&self) -> Result<()> {
        for name in self.names(COMPARED_PREFIX)? {
            if File::open(self.path(&name))?.try_lock().is_ok() || self.is_full()? {
                self.delete(&name)?;
            }
        }
        Ok(())
    }
}
