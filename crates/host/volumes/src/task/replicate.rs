//! Sends and receives the snapshots of a replicated volume.
//!
//! The replica names the snapshots that it has. The holder then begins a round every second: if the volume
//! has changed, it sends the difference to a new snapshot, and waits for the replica's answer. A slow
//! replica gets fewer snapshots; the unit never waits for it.

use std::io::{self, BufRead, Read, Write};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use model::MachineId;
use model::volume::Replica;
use serde::{Deserialize, Serialize};
use volume_plan::{Pass, Pull};

use super::command::{Process, command, lock, sync};
use super::connect::{self, Connection};
use super::directory::make_room;
use super::pool::Pool;
use super::snapshots::{self, Snapshot};
use super::{Report, read_line, report, write_line};
use crate::place::{FULL_PERCENT, Place};
use crate::sessions::{Reading, Session};
use crate::unix_time;

const INTERVAL: Duration = Duration::from_secs(1);

const FULL: &str = "its image is full; raise VolumeSize=, or delete data";

/// A full copy needs the space of the old snapshots if these take more percent of the image.
const MAX_USAGE_BESIDE_COPY: u64 = 40;

/// A line from the holder.
#[derive(Serialize, Deserialize)]
enum Message {
    /// The stream of `btrfs send` follows, in chunks that each begin with their length; the last is empty.
    Begin {
        snapshot: Snapshot,
        is_incremental: bool,
    },
    /// The stream was complete. The snapshot has this age.
    End(Duration),
    /// This snapshot, which the replica has, has all writes.
    Unchanged(Snapshot),
    Failed(String),
}

/// Serves [`Reading::Snapshots`].
pub(super) fn send(place: &Place, generation: u64, pass: Pass, to: &MachineId) -> Result<()> {
    let pool = Pool::open(&place.name)?.context("its image has disappeared")?;
    let mut output = connect::accept()?;
    let theirs = read_line(&mut io::stdin().lock())?;
    let mut sender = Sender {
        place,
        pool,
        generation,
        pass,
        to,
        theirs,
        unchanged_at: None,
    };
    loop {
        let started = Instant::now();
        if let Err(error) = sender.round(&mut output) {
            return write_line(&mut output, &Message::Failed(format!("{error:#}")));
        }
        if pass == Pass::Final {
            return Ok(());
        }
        std::thread::sleep(INTERVAL.saturating_sub(started.elapsed()));
    }
}

struct Sender<'a> {
    place: &'a Place,
    pool: Pool,
    generation: u64,
    pass: Pass,
    to: &'a MachineId,
    /// The snapshots that the replica has, the oldest first.
    theirs: Vec<Snapshot>,
    /// The result of [`Pool::flush`] when this snapshot was last found to have all writes.
    unchanged_at: Option<(Snapshot, u64)>,
}

impl Sender<'_> {
    fn round(&mut self, output: &mut impl Write) -> Result<()> {
        let lock = lock(&self.place.name)?;
        let (snapshot, has_all_writes) = self.latest()?;
        let ours = self.pool.snapshots()?;
        let parent = self
            .theirs
            .iter()
            .rfind(|it| ours.contains(it) && **it <= snapshot)
            .copied();
        if parent != Some(snapshot) {
            self.pool.pin(
                self.to.as_str(),
                &Vec::from_iter(parent.into_iter().chain([snapshot])),
            );
        }
        if self.pass == Pass::Live {
            // btrfs refuses to delete a snapshot that is being sent
            let _ = self.pool.prune(snapshot);
        }
        drop(lock);
        if parent == Some(snapshot) {
            return write_line(output, &Message::Unchanged(snapshot));
        }
        let checked = Instant::now();
        write_line(
            output,
            &Message::Begin {
                snapshot,
                is_incremental: parent.is_some(),
            },
        )?;
        self.send_stream(snapshot, parent, output)?;
        let age = if has_all_writes {
            checked.elapsed()
        } else {
            unix_time().saturating_sub(snapshot.time())
        };
        write_line(output, &Message::End(age))?;
        self.theirs = read_line(&mut io::stdin().lock())?;
        self.pool.pin(self.to.as_str(), &[snapshot]);
        Ok(())
    }

    /// Returns the snapshot for this round, and whether it was just found to have all writes. The sessions
    /// of a volume share their snapshots.
    fn latest(&mut self) -> Result<(Snapshot, bool)> {
        let last = self
            .pool
            .snapshots()?
            .pop()
            .filter(|it| it.generation == self.generation);
        if let Some(last) = last {
            let is_fresh = unix_time()
                .checked_sub(last.time())
                .is_some_and(|age| age < INTERVAL);
            if is_fresh && self.pass == Pass::Live && !self.theirs.contains(&last) {
                return Ok((last, false));
            }
            let state = self.pool.flush()?.map(|written| (last, written));
            if (state.is_some() && state == self.unchanged_at)
                || !self.pool.has_changed_since(last)?
            {
                self.unchanged_at = state;
                return Ok((last, true));
            }
        }
        let snapshot = self.pool.take_snapshot(self.generation).or_else(|error| {
            ensure!(self.pool.usage()? >= FULL_PERCENT, error);
            // the old snapshots may be what fills the image
            self.pool.free_space()?;
            self.pool
                .take_snapshot(self.generation)
                .map_err(|_| anyhow!(FULL))
        });
        Ok((snapshot?, false))
    }

    fn send_stream(
        &self,
        snapshot: Snapshot,
        parent: Option<Snapshot>,
        output: &mut impl Write,
    ) -> Result<()> {
        let mut send = command!("btrfs", "--quiet", "send");
        if let Some(parent) = parent {
            send.arg("-p").arg(self.pool.path(&parent.path()));
        }
        let process = Process::start(send.arg(self.pool.path(&snapshot.path())));
        let sent = process.and_then(|mut process| {
            let mut stream = process.child.stdout.take().context("no pipe")?;
            let mut chunk = vec![0; 4 + (256 << 10)];
            while let length @ 1.. = stream.read(&mut chunk[4..])? {
                chunk[..4].copy_from_slice(&u32::try_from(length)?.to_be_bytes());
                output.write_all(&chunk[..4 + length])?;
            }
            process.finish(0).map(drop)
        });
        output.write_all(&[0; 4])?;
        sent
    }
}

/// Keeps this machine's replica up to date. It returns only after a final pass.
pub(super) fn receive(place: &Place, pull: &Pull, size: u64) -> Result<()> {
    let pool = Pool::create(&place.name, size)?;
    let is_full =
        |error: &anyhow::Error| error.is::<Rejected>() && format!("{error:#}").contains("No space");
    let mut confirmed = None;
    let result = match follow(place, &pool, pull, &pool.snapshots()?, &mut confirmed) {
        // the same difference would fail again
        Err(error) if error.is::<Rejected>() && !is_full(&error) => {
            follow(place, &pool, pull, &[], &mut confirmed)
        }
        result => result,
    };
    // at rest nothing is written, so the disk learns only now how long the replica was current
    if let Some((snapshot, time)) = confirmed.filter(|it| pool.path(&it.0.path()).exists()) {
        pool.confirm(snapshot, time)?;
    }
    result.map_err(|error| {
        if is_full(&error) {
            anyhow!(FULL)
        } else {
            error
        }
    })
}

/// `parents` are the snapshots to which the holder may send a difference.
fn follow(
    place: &Place,
    pool: &Pool,
    pull: &Pull,
    parents: &[Snapshot],
    confirmed: &mut Option<(Snapshot, Duration)>,
) -> Result<()> {
    pool.delete_incomplete_snapshots()?;
    let present = pool.snapshots()?.pop();
    report_replica(
        present,
        present
            .map(|it| pool.complete_until(it))
            .unwrap_or_default(),
        false,
    )?;
    make_room(place, pool)?;
    let (volume, generation) = (place.name.clone(), pull.generation);
    let session = Session::Read {
        volume,
        generation,
        pass: pull.pass,
        reading: Reading::Snapshots,
    };
    let mut holder = connect::open(&pull.from, &session)?;
    write_line(holder.get_mut(), &parents)?;
    loop {
        let (newest, complete_until, is_current) = match read_message(&mut holder)? {
            Message::Begin {
                snapshot,
                is_incremental,
            } => {
                if !is_incremental && pool.usage()? > MAX_USAGE_BESIDE_COPY {
                    report_replica(None, Duration::ZERO, false)?;
                    pool.free_space()?;
                }
                let time = receive_snapshot(pool, snapshot, &mut holder)?;
                pool.pin_only(pull.from.as_str(), snapshot)?;
                write_line(holder.get_mut(), &[snapshot])?;
                (snapshot, time, false)
            }
            Message::Unchanged(snapshot) => (snapshot, unix_time(), true),
            Message::End(_) | Message::Failed(_) => bail!("malformed message"),
        };
        *confirmed = Some((newest, complete_until));
        report_replica(Some(newest), complete_until, is_current)?;
        if unix_time().saturating_sub(complete_until) < 10 * INTERVAL {
            report(&Report::CaughtUp)?;
        }
        pool.prune(newest)?;
        if pull.pass == Pass::Final {
            return Ok(());
        }
    }
}

fn read_message(holder: &mut impl BufRead) -> Result<Message> {
    match read_line(holder)? {
        Message::Failed(problem) => bail!("it was not sent: {problem}"),
        message => Ok(message),
    }
}

/// Returns the time before which the snapshot has all writes, on this machine's clock.
fn receive_snapshot(pool: &Pool, snapshot: Snapshot, holder: &mut Connection) -> Result<Duration> {
    let mut receive = command!(
        "btrfs",
        "--quiet",
        "receive",
        pool.path(snapshots::DIRECTORY)
    );
    let mut process = Process::start(receive.stdin(Stdio::piped()))?;
    let mut stream = process.child.stdin.take().context("no pipe")?;
    let mut chunk = Vec::new();
    loop {
        let mut length = [0; 4];
        holder
            .read_exact(&mut length)
            .context("the connection has ended")?;
        chunk.clear();
        if holder
            .take(u32::from_be_bytes(length).into())
            .read_to_end(&mut chunk)?
            == 0
        {
            break;
        }
        if let Err(error) = stream.write_all(&chunk) {
            return process.finish(0).and(Err(error.into())).context(Rejected);
        }
    }
    drop(stream);
    let Message::End(age) = read_message(holder)? else {
        bail!("malformed message");
    };
    let time = unix_time().saturating_sub(age);
    process.finish(0).context(Rejected)?;
    sync(&pool.path(""))?;
    pool.confirm(snapshot, time).map(|()| time)
}

/// `btrfs receive` has failed.
#[derive(Debug)]
struct Rejected;

impl std::fmt::Display for Rejected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("cannot store a snapshot")
    }
}

fn report_replica(
    snapshot: Option<Snapshot>,
    complete_until: Duration,
    current: bool,
) -> Result<()> {
    report(&Report::Replica(Replica {
        generation: snapshot.map_or(0, |it| it.generation),
        snapshot: snapshot.map_or(0, |it| it.number),
        complete_until,
        current,
        problem: String::new(),
    }))
}
