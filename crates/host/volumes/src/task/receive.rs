//! Receives the snapshots of a replicated volume; [`send`](super::send) describes the exchange.

use std::io::{BufRead, Read, Write};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use model::volume::Replica;
use volume_plan::{Pass, Pull};

use super::command::{Process, command, sync};
use super::connect::{self, Connection};
use super::directory::make_room;
use super::pool::Pool;
use super::send::{FULL, INTERVAL, Message};
use super::snapshots::{self, Snapshot};
use super::{Report, read_line, report, write_line};
use crate::place::Place;
use crate::sessions::{Reading, Session};
use crate::unix_time;

/// A full copy needs the space of the old snapshots if these take more percent of the image.
const MAX_USAGE_BESIDE_COPY: u64 = 40;

/// Keeps this machine's replica up to date. It returns only after a final pass.
pub(super) fn replicate(place: &Place, pull: &Pull, size: u64) -> Result<()> {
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
    let session = match pull.replica {
        Some(_) => Session::Replica(volume, generation),
        None => Session::Read {
            volume,
            generation,
            pass: pull.pass,
            reading: Reading::Snapshots,
        },
    };
    let mut sender = connect::open(pull.replica.as_ref().unwrap_or(&pull.from), &session)?;
    write_line(sender.get_mut(), &parents)?;
    loop {
        let (newest, complete_until, is_current) = match read_message(&mut sender)? {
            Message::Begin {
                snapshot,
                is_incremental,
            } => {
                // without the holder, no replica is given up
                let is_spare = !is_incremental && pull.replica.is_none();
                if is_spare && pool.usage()? > MAX_USAGE_BESIDE_COPY {
                    report_replica(None, Duration::ZERO, false)?;
                    pool.free_space()?;
                }
                let time = receive_snapshot(pool, snapshot, &mut sender)?;
                pool.pin_only(pull.from.as_str(), snapshot)?;
                write_line(sender.get_mut(), &[snapshot])?;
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

fn read_message(sender: &mut impl BufRead) -> Result<Message> {
    match read_line(sender)? {
        Message::Failed(problem) => bail!("it was not sent: {problem}"),
        message => Ok(message),
    }
}

/// Returns the time before which the snapshot has all writes, on this machine's clock.
fn receive_snapshot(pool: &Pool, snapshot: Snapshot, sender: &mut Connection) -> Result<Duration> {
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
        sender
            .read_exact(&mut length)
            .context("the connection has ended")?;
        chunk.clear();
        if sender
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
    let Message::End(age) = read_message(sender)? else {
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
