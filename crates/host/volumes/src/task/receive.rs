//! Receives the snapshots of a replicated volume; [`send`](super::send) describes the exchange.
//!
//! The snapshots are in the volume's image, the [`Pool`]. A snapshot has *diverged* if it may have
//! writes that the holder's data lacks, as after a failover to an older replica. It is then set
//! aside before it is replaced. A *final* pass is the last copy of a move, after the units have
//! stopped.

use std::io::{BufRead, Read, Write};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use model::volume::{Fidelity, Lineage, Replica};
use os::command;
use os::program::Run;
use volume_plan::{Pass, Pull};

use super::command::{finish, sync};
use super::compare::Comparison;
use super::connect::{self, Connection};
use super::old;
use super::pool::{NEXT, Pool, SNAPSHOTS};
use super::send::{FULL, INTERVAL, Message, knows_holes};
use super::snapshots::{Note, Snapshot};
use super::{DIFFERS, Report, read_line, report, write_line};
use crate::place::Place;
use crate::protocol::{Reading, Session};
use crate::{images, unix_time};

const FULL_OF_OLD_DATA: &str = "its image is full, and its disk cannot take the old data in the \
    image, or that data is unreadable; free space on the disk, or delete the data with \
    \"fleetctl volume remove --old\"";

struct Receiver<'a> {
    place: &'a Place,
    pool: Pool,
    pull: &'a Pull,
    /// The lineage of the holder's directory.
    lineage: &'a Lineage,
    /// The result of the latest round.
    confirmed: Option<Confirmed>,
}

/// What a round has established about the replica's newest snapshot.
#[derive(Clone, Copy)]
struct Confirmed {
    snapshot: Snapshot,
    /// The snapshot has all writes before this Unix time.
    complete_until: Duration,
    /// Whether the holder has said that nothing was written since the snapshot.
    is_current: bool,
}

/// Keeps this machine's replica up to date. It returns only after a final pass.
pub(super) fn replicate(place: &Place, pull: &Pull, lineage: &Lineage, size: u64) -> Result<()> {
    super::directory::release_failed_image(place)?;
    let pool = Pool::create(&place.name, size)?;
    // set an existing `live` aside: this machine may be a former holder that has lost its notes
    old::keep_live(place, &pool, None)?;
    // delete what an abandoned claim has prepared
    pool.delete(NEXT)?;
    let mut parents = pool.snapshots()?;
    parents.retain(|snapshot| !pool.is_damaged(&snapshot.path()));
    if pool.fidelity()? == Fidelity::Different {
        renew(place, &pool, pull, &mut parents)?;
    }
    let mut receiver = Receiver {
        place,
        pool,
        pull,
        lineage,
        confirmed: None,
    };
    let is_full =
        |error: &anyhow::Error| error.is::<Rejected>() && format!("{error:#}").contains("No space");
    let result = match receiver.follow(&parents) {
        // Ask for a full copy, because the same incremental stream would fail again. In a full
        // image, that helps only if this machine may delete its snapshots first (`may_drop`).
        Err(error) if error.is::<Rejected>() && (pull.may_drop || !is_full(&error)) => {
            receiver.follow(&[])
        }
        result => result,
    };
    let pool = &receiver.pool;
    // save the time of the last `Message::Unchanged` only now, so that idle rounds write nothing
    if let Some(Confirmed {
        snapshot,
        complete_until,
        ..
    }) = receiver.confirmed
    {
        // ignore a failure, as in a full image: the replica then only seems older than it is
        let _ = pool.accept(snapshot, &pool.note(snapshot), complete_until);
    }
    if result.as_ref().is_err_and(is_full) {
        // try to grow a little, because the holder's image may be full to the last byte; the next
        // attempt says if space is still missing
        let _ = pool.grow_beyond(size);
        old::move_out_of_image(place)?;
        pool.free_space_beside(pool.snapshots()?.pop())?;
        report(&Report::Obstructed)?;
        ensure!(old::in_image(place).is_empty(), FULL_OF_OLD_DATA);
        bail!(FULL);
    }
    result
}

/// Prepares the full copy that replaces a replica which differs from the holder's data. Only one
/// machine at a time may be without its replica, so the others keep receiving differences.
fn renew(place: &Place, pool: &Pool, pull: &Pull, readable: &mut Vec<Snapshot>) -> Result<()> {
    if !pull.may_drop {
        return report(&Report::Differs);
    }
    if readable.last() == pool.snapshots()?.last() {
        // after a failover to a damaged replica, this one has the right data
        old::keep_diverged(place, pool, &Lineage::default())?;
    }
    readable.clear();
    Ok(())
}

impl Receiver<'_> {
    /// Receives snapshots until the session ends. `parents` are the snapshots to which the holder
    /// may send a difference.
    fn follow(&mut self, parents: &[Snapshot]) -> Result<()> {
        self.pool.delete_incomplete_snapshots()?;
        report(&Report::Found(self.pool.replica()?))?;
        old::make_room(self.place, &self.pool)?;
        let mut sender = self.connect()?;
        write_line(sender.get_mut(), &parents)?;
        let mut comparison = Comparison::new(self.pull);
        loop {
            let confirmed = self.round(&mut sender)?;
            self.confirmed = Some(confirmed);
            let Confirmed {
                snapshot: newest,
                complete_until,
                is_current: current,
            } = confirmed;
            // prune at once: a failover takes the snapshot with the highest name, which must not be
            // a diverged one
            self.pool.prune(newest)?;
            let fidelity = self.compare(&mut comparison, confirmed)?;
            report(&Report::Replica(Replica {
                current,
                fidelity,
                ..Replica::of(self.pool.state(newest), complete_until)
            }))?;
            let is_recent = unix_time().saturating_sub(complete_until) < 10 * INTERVAL;
            match fidelity {
                // the next attempt replaces it
                Fidelity::Different if self.pull.may_drop => bail!(DIFFERS),
                Fidelity::Different => report(&Report::Differs)?,
                _ if !is_recent => {}
                Fidelity::Unknown if comparison.is_awaited() => report(&Report::Comparing)?,
                Fidelity::Unknown | Fidelity::Exact => report(&Report::CaughtUp)?,
            }
            if self.pull.pass == Pass::Final {
                return Ok(());
            }
        }
    }

    /// Returns the fidelity of the replica. If that is unknown, first advances the comparison.
    fn compare(&self, comparison: &mut Comparison, newest: Confirmed) -> Result<Fidelity> {
        let mut note = self.pool.note(newest.snapshot);
        if note.fidelity == Fidelity::Unknown {
            note.fidelity = comparison.advance(&self.pool, &self.place.name, newest.snapshot)?;
            if note.fidelity != Fidelity::Unknown {
                self.pool
                    .accept(newest.snapshot, &note, newest.complete_until)?;
            }
        }
        Ok(note.fidelity)
    }

    /// Handles one round of the sender: stores a new snapshot, or learns that there is none.
    fn round(&mut self, sender: &mut Connection) -> Result<Confirmed> {
        match read_message(sender)? {
            Message::Begin {
                snapshot,
                is_incremental,
                has_diverged,
                owners,
                is_exact,
            } => {
                let mut fidelity = if is_exact {
                    Fidelity::Exact
                } else {
                    Fidelity::Unknown
                };
                if is_incremental {
                    fidelity = fidelity.min(self.pool.fidelity()?);
                }
                let state = self.lineage.snapshot(snapshot.generation, snapshot.number);
                let state = state.context("the snapshot is of another history")?;
                if has_diverged {
                    // the holder's disk has lost writes, so its lineage proves nothing
                    old::keep_diverged(self.place, &self.pool, &Lineage::default())?;
                } else {
                    self.keep_diverged(snapshot)?;
                }
                if !is_incremental && self.pull.may_drop {
                    self.drop_snapshots()?;
                }
                report(&Report::Receiving)?;
                let time = receive_snapshot(&self.pool, sender)?;
                let note = Note {
                    of: state,
                    owners,
                    fidelity,
                    ..Note::default()
                };
                self.pool.accept(snapshot, &note, time).context(Rejected)?;
                // keep this snapshot as the base for a difference, in case the two machines
                // swap roles
                self.pool.pin_only(self.pull.from.as_str(), snapshot)?;
                write_line(sender.get_mut(), &[snapshot])?;
                Ok(Confirmed {
                    snapshot,
                    complete_until: time,
                    is_current: false,
                })
            }
            Message::Unchanged(snapshot) => {
                // check the image explicitly, because no write would reveal its failure; the
                // next attempt creates or mounts it again
                let name = &self.place.name;
                ensure!(
                    Pool::exists(name) && !images::has_failed(name),
                    "its image has disappeared or become read-only"
                );
                self.keep_diverged(snapshot)?;
                Ok(Confirmed {
                    snapshot,
                    complete_until: unix_time(),
                    is_current: true,
                })
            }
            Message::End(_) | Message::Failed(_) => bail!("malformed message"),
        }
    }

    fn connect(&self) -> Result<Connection> {
        let Pull {
            generation, pass, ..
        } = *self.pull;
        let (volume, reading) = (self.place.name.clone(), Reading::Snapshots);
        match &self.pull.replica {
            Some(replica) => connect::open(replica, &Session::Replica(volume, generation)),
            None => connect::open(
                &self.pull.from,
                &Session::Read {
                    volume,
                    generation,
                    pass,
                    reading,
                    takes_holes: knows_holes(),
                },
            ),
        }
    }

    /// Sets the newest snapshot aside, unless `successor` descends from it.
    ///
    /// For example, this machine has snapshot 9, but the volume has failed over to a replica with
    /// snapshot 7. The new holder's snapshots descend from 7, and lack the writes of 8 and 9.
    fn keep_diverged(&self, successor: Snapshot) -> Result<()> {
        let state = self
            .lineage
            .snapshot(successor.generation, successor.number);
        let lineage = state.map(|state| self.lineage.of(state));
        old::keep_diverged(self.place, &self.pool, &lineage.unwrap_or_default())
    }

    fn drop_snapshots(&mut self) -> Result<()> {
        self.confirmed = None;
        report(&Report::Found(Replica::default()))?;
        old::move_out_of_image(self.place)?;
        self.pool.free_space()
    }
}

fn read_message(sender: &mut impl BufRead) -> Result<Message> {
    match read_line(sender)? {
        Message::Failed(problem) => bail!("it was not sent: {problem}"),
        message => Ok(message),
    }
}

/// Receives one snapshot. Returns the time before which the snapshot has all writes, on this
/// machine's clock.
fn receive_snapshot(pool: &Pool, sender: &mut Connection) -> Result<Duration> {
    let mut receive = command!("btrfs", "--quiet", "receive", pool.path(SNAPSHOTS));
    let mut process = receive.stdin(Stdio::piped()).start_blocking()?;
    let mut stream = process.child.stdin.take().context("no pipe")?;
    // each chunk follows its length in four bytes, and an empty chunk ends the stream
    let mut chunk = Vec::new();
    loop {
        let mut length = [0; 4];
        sender
            .read_exact(&mut length)
            .context("the connection has ended")?;
        chunk.clear();
        let length = u64::from(u32::from_be_bytes(length));
        sender.take(length).read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            break;
        }
        if let Err(error) = stream.write_all(&chunk) {
            // prefer the error of `btrfs receive`, which says why the pipe has broken
            return finish(process, 0).and(Err(error.into())).context(Rejected);
        }
    }
    drop(stream);
    let age = match read_line(sender)? {
        Message::End(age) => age,
        Message::Failed(problem) => {
            // wait for `btrfs receive`, which must end before its subvolume is deleted
            let _ = finish(process, 0);
            return Err(anyhow::anyhow!("it was not sent: {problem}").context(Rejected));
        }
        _ => bail!("malformed message"),
    };
    let time = unix_time().saturating_sub(age);
    finish(process, 0).context(Rejected)?;
    sync(&pool.path("")).context(Rejected).map(|()| time)
}

/// `btrfs send` or `btrfs receive` has failed.
#[derive(Debug)]
struct Rejected;

impl std::fmt::Display for Rejected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("cannot store a snapshot")
    }
}
