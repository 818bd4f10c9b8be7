//! Ends the connections to each peer that the leader lists, once.
//!
//! A repetition could hit a later user of the peer's address. A file therefore has the peers that
//! are done, for the next fleetd of this boot.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use model::condition::{Condition, Subject};
use model::superseded::{Absence, Peer};
use network::Connection;
use os::program::{Task, own_program};
use os::state_file::StateFile;
use records::{Backoff, OwnConditions};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

const DONE_FILE: &str = "/run/fleet/superseded.json";

/// A client that loses its connection looks the name up again, and must not get a cached answer.
const NAME_CACHE: Duration = Duration::from_secs(model::names::TTL_SECONDS as u64);

const TASK_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The most peers on one command line.
const PEERS_PER_TASK: usize = 1000;

/// A peer, and the beginning of the absence in which it was superseded.
type Listed = (Duration, Peer);

pub(crate) async fn end_superseded(
    conditions: &OwnConditions,
    mut entries: watch::Receiver<BTreeMap<String, Absence>>,
) -> Infallible {
    if !Connection::can_be_ended() {
        let reason = "its kernel cannot end connections; use one with CONFIG_INET_DIAG_DESTROY";
        conditions.set(Subject::Connections, Condition::unknown(reason));
        return std::future::pending().await;
    }
    let file = StateFile::<BTreeSet<Listed>>::private(DONE_FILE);
    let mut done = file.get().unwrap_or_default();
    let mut backoff = Backoff::new(NAME_CACHE, MAX_RETRY_PAUSE);
    // the listed peers that are not done, and when each is due
    let mut waiting: BTreeMap<Listed, Instant> = BTreeMap::new();
    loop {
        let (listed, now) = (peers(&entries.borrow_and_update()), Instant::now());
        let due_at = |peer| *waiting.get(peer).unwrap_or(&(now + NAME_CACHE));
        waiting = listed
            .difference(&done)
            .map(|it| (it.clone(), due_at(it)))
            .collect();
        let due = waiting.iter().filter(|(_, time)| **time <= now);
        let due = BTreeSet::from_iter(due.map(|(peer, _)| peer.clone()));
        if let Err(error) = end(&due).await {
            tracing::warn!(%error, "cannot end the connections to superseded units; retrying");
            let reason = format!("it has failed to end connections: {error}");
            conditions.set(Subject::Connections, Condition::unknown(reason));
            backoff.wait().await;
            continue;
        }
        conditions.remove(&Subject::Connections);
        backoff.reset();
        let now_done = &(&done & &listed) | &due;
        if done != now_done {
            // without the file, a restart of fleetd ends the connections to these peers again
            _ = file.write(&now_done);
            done = now_done;
        }
        let next = waiting.values().filter(|time| **time > now).min();
        tokio::select! {
            () = sleep_until(*next.unwrap_or(&now)), if next.is_some() => {}
            // cannot fail: the caller has the sender
            _ = entries.changed() => {}
        }
    }
}

fn peers(entries: &BTreeMap<String, Absence>) -> BTreeSet<Listed> {
    let mut listed = BTreeSet::new();
    for absence in entries.values() {
        listed.extend(absence.peers.iter().map(|it| (absence.since, it.clone())));
    }
    listed
}

/// Runs the task: fleetd itself may neither end connections nor enter the namespaces of containers.
async fn end(peers: &BTreeSet<Listed>) -> io::Result<()> {
    for batch in Vec::from_iter(peers).chunks(PEERS_PER_TASK) {
        let (program, mut arguments) = (own_program().display().to_string(), Vec::new());
        for (_, peer) in batch {
            arguments.push(serde_json::to_string(peer)?);
        }
        let mut line = vec![&*program, crate::COMMAND];
        line.extend(arguments.iter().map(String::as_str));
        let task = Task::new("End the connections to superseded units", &line);
        let task = task.properties(["DefaultDependencies=no"]);
        let output = task.start()?.wait(TASK_TIMEOUT).await?.checked()?;
        for (count, unit) in output.lines().filter_map(|line| line.split_once(' ')) {
            tracing::info!(%unit, %count, "ended the connections to a superseded copy");
        }
    }
    Ok(())
}
