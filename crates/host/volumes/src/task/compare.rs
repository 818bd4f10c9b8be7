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
use std::io;
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use model::MachineId;
use model::volume::{Fidelity, VolumeName};
use nix::libc::EIO;
use records::Backoff;
use volume_plan::{Pass, Pull};

use super::command::{lock, run};
use super::digest::Digest;
use super::pool::Pool;
use super::snapshots::Snapshot;
use super::{Report, connect, read_line, report, write_line};
use crate::files::space;
use crate::protocol::Session;

const COMPARED_PREFIX: &str = "compared-";

/// The shortest and the longest delay after a failed attempt, which may have read all data.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3600)];

/// A move waits for this many attempts. All fail if the holder has an unreadable file, and a move is
/// the remedy for that.
const AWAITED_ATTEMPTS: u32 = 3;

/// The attempts of a replica to compare itself with its holder during one session.
pub(super) struct Comparison {
    /// `None` if units are waiting for the session, which then compares nothing.
    holder: Option<MachineId>,
    running: Option<JoinHandle<Result<Fidelity>>>,
    failures: u32,
    backoff: Backoff,
    retry_at: Instant,
}

impl Comparison {
    pub(super) fn new(pull: &Pull) -> Comparison {
        let has_time = pull.pass == Pass::Live && pull.replica.is_none();
        let [shortest, longest] = RETRY_DELAYS;
        Comparison {
            holder: has_time.then(|| pull.from.clone()),
            running: None,
            failures: 0,
            backoff: Backoff::new(shortest, longest),
            retry_at: Instant::now(),
        }
    }

    /// Whether a move to this replica must wait for the result.
    pub(super) fn is_awaited(&self) -> bool {
        self.holder.is_some() && self.failures < AWAITED_ATTEMPTS
    }

    /// Starts an attempt if one is due, or looks at the running one. `newest` is the snapshot that
    /// the holder has just sent or confirmed, and which it therefore still has.
    pub(super) fn advance(
        &mut self,
        pool: &Pool,
        volume: &VolumeName,
        newest: Snapshot,
    ) -> Result<Fidelity> {
        let attempt = match (self.running.take(), &self.holder) {
            (Some(thread), _) if !thread.is_finished() => Ok(thread),
            (Some(thread), _) => match thread.join() {
                Ok(Ok(fidelity)) => return Ok(fidelity),
                Ok(Err(error)) => Err(error),
                Err(_) => Err(anyhow!("its thread has panicked")),
            },
            (None, Some(holder)) if self.retry_at <= Instant::now() => {
                start(pool, volume, holder, newest)
            }
            (None, _) => return Ok(Fidelity::Unknown),
        };
        match attempt {
            Ok(thread) => self.running = Some(thread),
            Err(error) => {
                self.retry_at = Instant::now() + self.backoff.next_delay();
                self.failures += 1;
                report(&Report::NotCompared(format!("{error:#}")))?;
            }
        }
        Ok(Fidelity::Unknown)
    }
}

/// The caller has the lock of the volume.
fn start(
    pool: &Pool,
    volume: &VolumeName,
    holder: &MachineId,
    snapshot: Snapshot,
) -> Result<JoinHandle<Result<Fidelity>>> {
    let session = Session::Digest(volume.clone(), snapshot.generation, snapshot.number);
    let mut connection = connect::open(holder, &session)?;
    let private = PrivateSnapshot::take(pool, snapshot)?;
    Ok(std::thread::spawn(move || {
        let ours = match private.digest() {
            // btrfs has found a wrong checksum
            Err(error) if error.raw_os_error() == Some(EIO) => return Ok(Fidelity::Different),
            digest => digest.context("cannot read the replica")?,
        };
        let theirs: Result<Digest, String> = read_line(&mut connection)?;
        let theirs =
            theirs.map_err(|problem| anyhow!("the holder cannot read its data: {problem}"))?;
        Ok(if ours == theirs {
            Fidelity::Exact
        } else {
            Fidelity::Different
        })
    }))
}

/// Serves [`Session::Digest`].
pub(super) fn send_digest(volume: &VolumeName, snapshot: Snapshot) -> Result<()> {
    let (pool, lock) = (Pool::require(volume)?, lock(volume)?);
    let private = PrivateSnapshot::take(&pool, snapshot)?;
    drop(lock);
    let mut output = connect::accept()?;
    write_line(
        &mut output,
        &private.digest().map_err(|error| error.to_string()),
    )
}

/// A snapshot of a snapshot. [`Pool::prune`] deletes it when this value is gone.
struct PrivateSnapshot {
    path: PathBuf,
    /// Its directory, which is locked.
    _lock: File,
}

impl PrivateSnapshot {
    fn take(pool: &Pool, of: Snapshot) -> Result<PrivateSnapshot> {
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
        let lock = File::open(&path)?;
        lock.lock()?;
        Ok(PrivateSnapshot { path, _lock: lock })
    }

    /// Gives up if the image is filling, because the snapshot keeps what the unit overwrites.
    fn digest(self) -> io::Result<Digest> {
        let before = space(&self.path)?;
        Digest::of(&self.path, || {
            if space(&self.path)?.is_running_out_since(before) {
                return Err(io::Error::other("its image is full"));
            }
            Ok(())
        })
    }
}

impl Pool {
    /// Deletes the private snapshots whose comparisons have ended.
    pub(super) fn delete_compared(&self) -> Result<()> {
        for name in self.names(COMPARED_PREFIX)? {
            if File::open(self.path(&name))?.try_lock().is_ok() {
                self.delete(&name)?;
            }
        }
        Ok(())
    }
}
