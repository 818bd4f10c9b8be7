//! Sends the snapshots of a replicated volume.
//!
//! The replica names the snapshots that it has. The holder then begins a round every second: if the volume
//! has changed, it sends the difference to a new snapshot, and waits for the replica's answer. A slow
//! replica gets fewer snapshots; the unit never waits for it.
//!
//! The snapshots are taken of `live`, the writable subvolume in the volume's image (the [`Pool`]).
//! A *pin* keeps the snapshots that a replica needs as the base of the next difference. A *final*
//! pass is a single round after the units have stopped.

use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use model::MachineId;
use model::volume::{Fidelity, State, VolumeName};
use os::program::Run;
use serde::{Deserialize, Serialize};
use volume_plan::Pass;
use volume_plan::space::Pressure;

use super::command::{finish, lock, run};
use super::connect;
use super::owners::Owners;
use super::pool::{LIVE, Pool};
use super::snapshots::Snapshot;
use super::source::Source;
use super::{Report, read_line, report, write_line};
use crate::place::Volume;
use crate::unix_time;

pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// Up to this age, a snapshot that was taken for one replica is also sent to the others. Without a
/// common snapshot, two replicas would need a full copy after a failover.
const SHARED_FOR: Duration = volume_plan::FRESH_SNAPSHOT;

/// The size of the length that precedes each chunk of a stream.
const LENGTH_BYTES: usize = size_of::<u32>();
const MAX_CHUNK_BYTES: usize = 256 << 10;

pub(super) const FULL: &str = "its image is full; raise VolumeSize=, or delete data";

const DAMAGED: &str = "the sender cannot read all its data; continue with a replica (\"fleetctl volume adopt \
                       --machine\") or a backup";

/// Whether this machine's kernel and btrfs-progs know version 2 of the stream. In version 1, a hole
/// that a program punches into a file arrives as zeros.
pub(super) fn knows_holes() -> bool {
    let kernel = std::fs::read_to_string("/sys/fs/btrfs/features/send_stream_version");
    kernel.is_ok_and(|version| version.trim() != "1")
        && run!("btrfs", "send", "--help").is_ok_and(|help| help.contains("--proto"))
}

/// A line from the sender.
#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    /// The stream of `btrfs send` follows, in chunks that each begin with their length; the last is empty.
    Begin {
        snapshot: Snapshot,
        is_incremental: bool,
        /// Whether the holder's disk has lost writes that the replica's newest snapshot has.
        #[serde(default)]
        has_diverged: bool,
        #[serde(default)]
        owners: Owners,
        /// Whether the stream gives an exact snapshot, if the replica's base is exact.
        #[serde(default)]
        is_exact: bool,
    },
    /// The stream was complete. The snapshot has all writes that are older than this.
    End(Duration),
    /// This snapshot, which the replica has, has all writes.
    Unchanged(Snapshot),
    Failed(String),
}

/// Serves [`Session::Replica`](crate::Session::Replica): sends this replica's newest snapshot to
/// another machine, because the holder is lost. It does not lock the volume, because the task that
/// receives this machine's own snapshots has the lock.
pub(super) fn replica(volume: &VolumeName, generation: u64) -> Result<()> {
    let pool = Pool::require(volume)?;
    let newest = pool.snapshots()?.pop();
    let newest = newest
        .filter(|snapshot| snapshot.generation <= generation)
        .context("it has no replica")?;
    let (mut output, mut input) = (connect::accept()?, io::stdin().lock());
    let theirs: Vec<Snapshot> = read_line(&mut input)?;
    if theirs.last().is_none_or(|last| *last < newest) {
        let parent = common_parent(&pool, &theirs, newest)?;
        send_snapshot(
            &pool,
            newest,
            Source::reserve(pool.path(&newest.path()))?,
            Form {
                parent,
                ..Form::default()
            },
            &mut output,
        )?;
        let age = unix_time().saturating_sub(pool.complete_until(newest));
        write_line(&mut output, &Message::End(age))?;
    }
    // wait until the other machine ends the session, which it does once the records have its new
    // replica
    Ok(io::copy(&mut input, &mut io::sink()).map(drop)?)
}

/// Serves [`Reading::Snapshots`](crate::protocol::Reading::Snapshots): sends snapshots of the
/// generation `held` to the replica on machine `to`. `takes_holes` is the replica's
/// [`knows_holes`].
pub(super) fn follow(
    volume: &Volume,
    held: State,
    pass: Pass,
    to: &MachineId,
    takes_holes: bool,
) -> Result<()> {
    let pool = Pool::require(&volume.name)?;
    let mut output = connect::accept()?;
    let theirs = read_line(&mut io::stdin().lock())?;
    let mut sender = Sender {
        live_device: identify_live(&pool)?,
        volume,
        pool,
        held,
        pass,
        to,
        with_holes: takes_holes && knows_holes(),
        theirs,
        unchanged_at: None,
        busy: None,
    };
    loop {
        let started = Instant::now();
        if let Err(error) = sender.round(&mut output) {
            return write_line(&mut output, &Message::Failed(format!("{error:#}")));
        }
        if pass == Pass::Final && sender.busy.is_none() {
            return Ok(());
        }
        std::thread::sleep(INTERVAL.saturating_sub(started.elapsed()));
    }
}

/// Takes a snapshot with all writes, which the sessions then send.
pub(super) fn take_last_snapshot(volume: &Volume, held: State) -> Result<()> {
    let (pool, _lock) = (Pool::require(&volume.name)?, lock(&volume.name)?);
    pool.flush()?;
    let needs_snapshot = match newest_of_generation(&pool, held)? {
        Some(snapshot) => pool.has_changed_since(snapshot)?,
        None => true,
    };
    if needs_snapshot {
        let take = || pool.take_snapshot(held, owners(volume, &pool)?, &[]);
        if take().is_err() {
            // the image may be full
            pool.grow_beyond(pool.size()?)?;
            take()?;
        }
    }
    report(&Report::Found(pool.replica()?))
}

/// Returns the newest snapshot, unless it is of another generation than `held`.
fn newest_of_generation(pool: &Pool, held: State) -> Result<Option<Snapshot>> {
    let newest = pool.snapshots()?.pop();
    Ok(newest.filter(|snapshot| snapshot.generation == held.generation))
}

/// Returns the device number of `live`, which changes when the subvolume is replaced.
fn identify_live(pool: &Pool) -> Result<u64> {
    Ok(pool.path(LIVE).metadata()?.dev())
}

fn owners(volume: &Volume, pool: &Pool) -> Result<Owners> {
    if volume.layout.is_for_container {
        Ok(Owners::default())
    } else {
        Owners::of_machine(&pool.path(LIVE))
    }
}

struct Sender<'a> {
    volume: &'a Volume,
    pool: Pool,
    /// The device number of the subvolume that has the generation `held`.
    live_device: u64,
    held: State,
    pass: Pass,
    to: &'a MachineId,
    with_holes: bool,
    /// The snapshots that the replica has, the oldest first.
    theirs: Vec<Snapshot>,
    /// The last flush after which the newest snapshot still had all writes. While further flushes
    /// equal it, a round need not compare `live` with that snapshot.
    unchanged_at: Option<Flush>,
    /// The snapshot that the last round could not send, because a slow replica was getting it.
    busy: Option<Snapshot>,
}

#[derive(PartialEq)]
struct Flush {
    newest: Snapshot,
    /// The result of [`Pool::flush`], which stays the same until the next write.
    written: u64,
}

/// The snapshot that a round sends.
struct Latest {
    snapshot: Snapshot,
    /// Whether this round has checked that the volume is unchanged since the snapshot.
    has_all_writes: bool,
}

impl Sender<'_> {
    /// Sends the latest snapshot and waits for the replica's answer, or tells the replica that it
    /// is current. The volume is locked only while snapshots are chosen, pinned and pruned.
    fn round(&mut self, output: &mut impl Write) -> Result<()> {
        let lock = lock(&self.volume.name)?;
        // stop if `live` was replaced: this round would label the new data with the old generation,
        // and prune the new snapshots
        ensure!(
            identify_live(&self.pool)? == self.live_device,
            "its data has been replaced"
        );
        let Latest {
            snapshot,
            has_all_writes,
        } = self.latest()?;
        let parent = common_parent(&self.pool, &self.theirs, snapshot)?;
        let has_diverged = self.has_diverged()?;
        let replica_has_it = parent == Some(snapshot);
        // The pin also records what was last sent. Leave it as it is after a divergence, so that
        // the next session detects the divergence again if this round fails.
        if !replica_has_it && !has_diverged {
            self.pool.pin(
                self.to.as_str(),
                &Vec::from_iter(parent.into_iter().chain([snapshot])),
            );
        }
        if self.pass == Pass::Live {
            // ignore a failure: btrfs refuses to delete a snapshot that is being sent
            let _ = self.pool.prune(snapshot);
        }
        drop(lock);
        if replica_has_it {
            return write_line(output, &Message::Unchanged(snapshot));
        }
        let checked = Instant::now();
        let path = self.pool.path(&snapshot.path());
        let Some(source) = Source::reserve_within(path, INTERVAL)? else {
            self.busy = Some(snapshot);
            return Ok(());
        };
        send_snapshot(
            &self.pool,
            snapshot,
            source,
            Form {
                parent,
                has_diverged,
                with_holes: self.with_holes,
            },
            output,
        )?;
        let age = if has_all_writes {
            checked.elapsed()
        } else {
            unix_time().saturating_sub(self.pool.complete_until(snapshot))
        };
        write_line(output, &Message::End(age))?;
        self.theirs = read_line(&mut io::stdin().lock())?;
        self.pool.pin(self.to.as_str(), &[snapshot]);
        Ok(())
    }

    /// Whether the replica has a snapshot of this generation that the holder has never sent. The
    /// holder's disk has then returned to an earlier state, as after the rollback of a virtual machine.
    ///
    /// For example, m1 sends snapshots 7 to 9 to m2, and its disk then returns to the time of 7. m2
    /// has 9, while m1's pin says 7. m2 must set 9 aside before it accepts another snapshot.
    fn has_diverged(&self) -> Result<bool> {
        let ours = self.pool.snapshots()?;
        let last_sent = self.pool.last_sent(self.to.as_str());
        let (Some(their_newest), Some(last_sent)) = (self.theirs.last(), last_sent) else {
            return Ok(false);
        };
        Ok(their_newest.generation == self.held.generation
            && !ours.contains(their_newest)
            && *their_newest > last_sent)
    }

    fn take_snapshot(&self) -> Result<Snapshot> {
        let owners = owners(self.volume, &self.pool)?;
        self.pool.take_snapshot(self.held, owners, &self.theirs)
    }

    /// Returns the snapshot for this round. That is the newest existing one if it was just taken
    /// for another replica, or if the volume has not changed since. Otherwise a new one is taken, and
    /// also if a slow replica occupies the newest.
    fn latest(&mut self) -> Result<Latest> {
        let busy = self.busy.take();
        if let Some(last) = newest_of_generation(&self.pool, self.held)? {
            // a full image has no room for another snapshot, so its replicas wait for each other
            if busy == Some(last)
                && let Ok(snapshot) = self.take_snapshot()
            {
                return Ok(Latest {
                    snapshot,
                    has_all_writes: false,
                });
            }
            let is_fresh = unix_time()
                .checked_sub(self.pool.complete_until(last))
                .is_some_and(|age| age < SHARED_FOR);
            if is_fresh && self.pass == Pass::Live && !self.theirs.contains(&last) {
                return Ok(Latest {
                    snapshot: last,
                    has_all_writes: false,
                });
            }
            let flush = self.pool.flush()?.map(|written| Flush {
                newest: last,
                written,
            });
            let is_disk_unchanged = flush.is_some() && flush == self.unchanged_at;
            if is_disk_unchanged || !self.pool.has_changed_since(last)? {
                self.unchanged_at = flush;
                return Ok(Latest {
                    snapshot: last,
                    has_all_writes: true,
                });
            }
        }
        let snapshot = self.take_snapshot().or_else(|error| {
            ensure!(self.pool.pressure()? == Pressure::Full, error);
            // free space and try again: the old snapshots may be what fills the image
            self.pool.free_space()?;
            self.take_snapshot().map_err(|_| anyhow!(FULL))
        });
        Ok(Latest {
            snapshot: snapshot?,
            has_all_writes: false,
        })
    }
}

/// The latest snapshot up to `wanted` that both machines have.
fn common_parent(pool: &Pool, theirs: &[Snapshot], wanted: Snapshot) -> Result<Option<Snapshot>> {
    let ours = pool.snapshots()?;
    let mut theirs = theirs.iter().copied();
    Ok(theirs.rfind(|snapshot| ours.contains(snapshot) && *snapshot <= wanted))
}

/// How a snapshot is sent.
#[derive(Clone, Copy, Default)]
struct Form {
    /// The snapshot to which only the difference is sent.
    parent: Option<Snapshot>,
    has_diverged: bool,
    /// See [`knows_holes`].
    with_holes: bool,
}

/// Sends [`Message::Begin`] and the stream.
fn send_snapshot(
    pool: &Pool,
    snapshot: Snapshot,
    source: Source,
    Form {
        parent,
        has_diverged,
        with_holes,
    }: Form,
    output: &mut impl Write,
) -> Result<()> {
    // the copies of nested subvolumes can make a snapshot unfit as a base; see `Nested`
    let parent = parent.filter(|parent| !pool.note(*parent).nested.shares_inodes);
    let is_incremental = parent.is_some();
    if !is_incremental {
        // verify the data before a full copy, because the replica may delete its own state to make
        // room
        source.verify().context(DAMAGED)?;
    }
    let is_exact = |snapshot| pool.note(snapshot).fidelity == Fidelity::Exact;
    // a holder has received the snapshots of earlier generations, and may continue from a damaged one
    let has_exact_base =
        parent.is_none_or(|it| it.generation == snapshot.generation || is_exact(it));
    write_line(
        output,
        &Message::Begin {
            snapshot,
            is_incremental,
            has_diverged,
            owners: pool.note(snapshot).owners,
            is_exact: is_exact(snapshot) && has_exact_base,
        },
    )?;
    let mut send = source.send()?;
    send.args(with_holes.then_some("--proto=2"));
    if let Some(parent) = parent {
        send.arg("-p").arg(pool.path(&parent.path()));
    }
    let process = send.start_blocking();
    let sent = process.map_err(Into::into).and_then(|mut process| {
        let mut stream = process.child.stdout.take().context("no pipe")?;
        let mut chunk = vec![0; LENGTH_BYTES + MAX_CHUNK_BYTES];
        while let length @ 1.. = stream.read(&mut chunk[LENGTH_BYTES..])? {
            chunk[..LENGTH_BYTES].copy_from_slice(&u32::try_from(length)?.to_be_bytes());
            output.write_all(&chunk[..LENGTH_BYTES + length])?;
        }
        finish(process, 0).map(drop)
    });
    // release the snapshot before the next write, which may wait for the replica
    drop((send, source));
    output.write_all(&[0; LENGTH_BYTES])?;
    sent
}
