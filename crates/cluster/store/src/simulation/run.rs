//! Runs one simulation.

use std::sync::Arc;
use std::time::Duration;

use testkit::Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::Cluster;
use super::leases::Deadlines;
use super::network::Quality;
use super::observer::Observer;
use super::recorder::{Recorder, Totals};
use super::watchers::Watcher;
use super::{clients, faults, leases, membership};

/// For how long there are faults.
const FAULTS: Duration = Duration::from_secs(60);
/// Maximum time for the cluster to recover when all faults have ended.
const RECOVERY: Duration = Duration::from_secs(60);
/// The longest TTL of a lease, and time to revoke it.
const LAST_LEASE: Duration = Duration::from_secs(15);
const CLIENTS: usize = 5;

/// Runs the simulation of a seed.
///
/// # Errors
/// The invariant that does not hold, and what led to that.
pub(super) async fn simulate(mut rng: Rng) -> Result<Totals, String> {
    let recorder = Arc::new(Recorder::new());
    let size = rng.pick(&[3, 5]);
    let max_voters = rng.pick(&[3, size]);
    recorder.event(format!("{size} members, at most {max_voters} voters"));
    let cluster = Cluster::start(Arc::clone(&recorder), max_voters, rng.fork()).await;
    let cluster = Arc::new(cluster);
    let deadlines = Arc::new(Deadlines::default());
    let observer = Arc::new(Observer::new(Arc::clone(&cluster), Arc::clone(&deadlines)));
    os::task::spawn(Arc::clone(&observer).run());
    let watchers = ["key/", "pair/", "lease/"].map(|prefix| {
        let watcher = Arc::new(Watcher::new(Arc::clone(&cluster), prefix));
        os::task::spawn(Arc::clone(&watcher).run(rng.fork()));
        watcher
    });

    let end = Instant::now() + FAULTS;
    let mut tasks = JoinSet::new();
    for number in 0..CLIENTS {
        tasks.spawn(clients::run(number, Arc::clone(&cluster), rng.fork(), end));
    }
    for _ in 0..3 {
        let (cluster, deadlines) = (Arc::clone(&cluster), Arc::clone(&deadlines));
        tasks.spawn(leases::hold(cluster, deadlines, rng.fork(), end));
    }
    for number in 1..size {
        cluster.join(&format!("m{number}")).await;
    }
    for _ in 0..2 {
        tasks.spawn(faults::cause(Arc::clone(&cluster), rng.fork(), end));
    }
    tasks.spawn(membership::change(
        Arc::clone(&cluster),
        rng.fork(),
        size,
        end,
    ));
    let ended = async {
        while let Some(ended) = tasks.join_next().await {
            if ended.is_err() {
                return recorder.violation("a task has panicked");
            }
        }
    };
    if timeout(FAULTS + RECOVERY, ended).await.is_err() {
        recorder.violation("the requests do not end");
    }
    if !recorder.has_violation() {
        check_recovery(&cluster, &watchers, &observer).await;
    }
    recorder.check()?;
    Ok(recorder.totals())
}

/// Checks the cluster after all faults have ended.
async fn check_recovery(cluster: &Cluster, watchers: &[Arc<Watcher>], observer: &Observer) {
    let recorder = &cluster.recorder;
    recorder.event("all faults end");
    cluster.network.unblock_all();
    cluster.network.set_quality(Quality::NORMAL);
    for member in cluster.members() {
        member.disk.set_slowest(None);
        cluster.restart(&member.options.name).await;
    }
    if !membership::settled(cluster, RECOVERY).await {
        let roles = cluster.running().into_iter().map(|process| {
            let node = &process.node;
            let (roles, health) = (node.roles.borrow().clone(), node.health.borrow().clone());
            let leadership = *node.leadership.borrow();
            format!(
                "{} {}: {roles:?} {leadership:?} {health:?}",
                process.name, process.id
            )
        });
        let roles: Vec<String> = roles.collect();
        recorder.violation(format!("the votes are not where they belong: {roles:#?}"));
        return;
    }
    sleep(LAST_LEASE).await;
    for process in cluster.running() {
        for key in ["key/last", "pair/last", "lease/last"] {
            if let Err(error) = clients::write_on(&process, key).await {
                recorder.violation(format!("{} accepts no writes: {error}", process.name));
            }
        }
    }
    sleep(Duration::from_secs(5)).await;
    check_states(cluster);
    observer.check_leases();
    for watcher in watchers {
        watcher.check(observer);
        let missed = observer.changes_after(watcher.last_revision(), watcher.prefix);
        if !missed.is_empty() {
            recorder.violation(format!("a watch has stopped before {missed:?}"));
        }
    }
}

/// All members have the same state and leader, and no lease exists any more.
fn check_states(cluster: &Cluster) {
    let running = cluster.running();
    let states = running.iter().map(|process| {
        let state = process.node.state();
        let leader = process.node.leadership.borrow().leader;
        let leases: Vec<_> = state.leases().collect();
        if !leases.is_empty() {
            let violation = format!("leases never expire on {}: {leases:?}", process.name);
            cluster.recorder.violation(violation);
        }
        (leader, format!("{:?}", state.export()))
    });
    let states: Vec<_> = states.collect();
    if states.windows(2).any(|pair| pair[0] != pair[1]) || states[0].0.is_none() {
        let summary: Vec<_> = states
            .iter()
            .map(|(leader, state)| format!("leader {leader:x?}, {} bytes", state.len()))
            .collect();
        let violation = format!("the members differ after all faults: {summary:?}");
        cluster.recorder.violation(violation);
    }
}
