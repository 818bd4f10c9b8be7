//! Carries out each measure that the leader lists, and probes after an outage of this machine.
//!
//! Connections end only once: a repetition could hit a later user of the address. A file therefore has
//! the steps that are done, for the next fleetd of this boot.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use model::SharedMap;
use model::condition::{Condition, Subject};
use model::superseded::{Absence, Measure};
use network::Connection;
use os::state_file::StateFile;
use parking_lot::Mutex;
use records::{Backoff, Membership, OwnConditions};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::task;

const DONE_FILE: &str = "/run/fleet/superseded.json";

/// A client that loses its connection looks the name up again, and must not get a cached answer.
const NAME_CACHE: Duration = Duration::from_secs(model::names::TTL_SECONDS as u64);

/// When a measure is tried that the peer's answer decides. A tunnel to the peer may come up late.
const ROUNDS: [Duration; 3] = [NAME_CACHE, Duration::from_secs(8), Duration::from_secs(40)];

/// Long enough for two lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// A measure, the time of its entry, and how long after its appearance it is due.
type Step = (Measure, Duration, Duration);

pub(crate) async fn follow_list(
    conditions: &OwnConditions,
    mut entries: watch::Receiver<SharedMap<String, Absence>>,
) -> Infallible {
    let lack = "its kernel cannot end connections; use one with CONFIG_INET_DIAG_DESTROY";
    let lack = (!Connection::can_be_ended()).then_some(lack);
    let file = StateFile::<BTreeSet<Step>>::private(DONE_FILE);
    let mut done = file.get().unwrap_or_default();
    let mut backoff = Backoff::new(NAME_CACHE, MAX_RETRY_PAUSE);
    // the listed steps that are not done, and when each is due
    let mut waiting: BTreeMap<Step, Instant> = BTreeMap::new();
    loop {
        let (mut listed, now) = (steps(&entries.borrow_and_update()), Instant::now());
        listed.retain(|(measure, ..)| lack.is_none() || matches!(measure, Measure::Probe(_)));
        let due_at = |step: &Step| *waiting.get(step).unwrap_or(&(now + step.2));
        waiting = listed
            .difference(&done)
            .map(|it| (it.clone(), due_at(it)))
            .collect();
        let due = waiting.iter().filter(|(_, time)| **time <= now);
        let due = BTreeSet::from_iter(due.map(|(step, _)| step.clone()));
        if let Err(error) = carry_out(&due).await {
            tracing::warn!(%error, "cannot end the connections to superseded units; retrying");
            let reason = format!("it has failed to end connections: {error}");
            conditions.set(Subject::Connections, Condition::unknown(reason));
            backoff.wait().await;
            continue;
        }
        match lack {
            Some(reason) => conditions.set(Subject::Connections, Condition::unknown(reason)),
            None => conditions.remove(&Subject::Connections),
        }
        backoff.reset();
        let now_done = &(&done & &listed) | &due;
        if done != now_done {
            // without the file, a restart of fleetd repeats these steps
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

fn steps(entries: &SharedMap<String, Absence>) -> BTreeSet<Step> {
    let mut listed = BTreeSet::new();
    for absence in entries.values() {
        for measure in &absence.measures {
            let rounds = if matches!(measure, Measure::End(..)) {
                &ROUNDS[..1]
            } else {
                &ROUNDS
            };
            listed.extend(
                rounds
                    .iter()
                    .map(|delay| (measure.clone(), absence.since, *delay)),
            );
        }
    }
    listed
}

/// Runs the steps, except those that spare a server which answers. The others do not wait for that test.
async fn carry_out(steps: &BTreeSet<Step>) -> io::Result<()> {
    let (mut certain, mut tests) = (BTreeSet::new(), Vec::new());
    for (measure, ..) in steps {
        if let Measure::EndIfUnreachable(socket, _) = measure {
            tests.push(async move {
                let answer = timeout(CONNECT_TIMEOUT, TcpStream::connect(socket)).await;
                (!matches!(answer, Ok(Ok(_)))).then(|| measure.clone())
            });
        } else {
            certain.insert(measure.clone());
        }
    }
    task::run(&certain).await?;
    task::run(&join_all(tests).await.into_iter().flatten().collect()).await
}

/// Probes all connections whenever this machine has been without its lease: their servers may have closed
/// them meanwhile. `last_renewal` outlasts a membership.
pub(crate) async fn probe_after_outages(
    membership: &Membership,
    last_renewal: &Mutex<Option<Instant>>,
) -> Infallible {
    let (mut renewals, mut rounds) = (membership.renewals(), Vec::new());
    loop {
        let renewal = *renewals.borrow_and_update();
        let previous = last_renewal.lock().replace(renewal);
        if previous
            .is_some_and(|it| renewal.saturating_duration_since(it) > membership.exclusive_for())
        {
            rounds = ROUNDS.map(|delay| Instant::now() + delay).into();
        }
        if rounds.first().is_some_and(|time| *time <= Instant::now()) {
            rounds.remove(0);
            if let Err(error) = task::run(&[Measure::ProbeAll].into()).await {
                tracing::warn!(%error, "cannot probe the connections of this machine");
            }
        }
        // cannot fail: the membership has the sender
        _ = renewals.changed().await;
    }
}
