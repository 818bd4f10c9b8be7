//! Causes faults, each with a random beginning and end. Faults overlap because a simulation runs
//! [`cause`] in two tasks.

use std::sync::Arc;
use std::time::Duration;

use testkit::Rng;
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use super::member::Process;
use super::network::Quality;

/// Causes one fault after the other until `end`, by which all of them have ended.
pub(super) async fn cause(cluster: Arc<Cluster>, mut rng: Rng, end: Instant) {
    while Instant::now() < end {
        sleep(rng.millis(0..=4_000)).await;
        let duration = match rng.range(0..=3) {
            0 => rng.millis(0..=500),
            1 | 2 => rng.millis(500..=5_000),
            _ => rng.millis(5_000..=15_000),
        };
        let duration = duration.min(end.saturating_duration_since(Instant::now()));
        let Some(target) = choose_target(&cluster, &mut rng) else {
            continue;
        };
        match rng.range(0..=10) {
            0 | 1 => divide(&cluster, &mut rng, &target, duration).await,
            2 => crash(&cluster, &mut rng, &target, duration).await,
            3 => stop(&cluster, &target, duration).await,
            4 => freeze(&cluster, &target, duration).await,
            5 => slow_clock(&cluster, &target, duration).await,
            6 => slow_disk(&cluster, &mut rng, &target, duration).await,
            7 => hang_disk(&cluster, &target, duration).await,
            8 => break_link(&cluster, &mut rng, &target, duration).await,
            _ => bad_network(&cluster, &mut rng, duration).await,
        }
    }
}

/// A running member; the leader in half of the cases.
fn choose_target(cluster: &Cluster, rng: &mut Rng) -> Option<Process> {
    let running = cluster.running();
    let leader = running
        .iter()
        .find(|process| process.node.leadership.borrow().leads);
    match leader {
        Some(leader) if rng.percent(50) => Some(leader.clone()),
        _ => rng.choose(&running),
    }
}

/// Divides the network: the target from all or some members, in one or both directions.
async fn divide(cluster: &Cluster, rng: &mut Rng, target: &Process, duration: Duration) {
    let others = cluster.running().into_iter().map(|process| process.id);
    let others: Vec<u64> = others
        .filter(|id| *id != target.id && rng.percent(70))
        .collect();
    let (loses_sent, loses_received) = match rng.range(0..=3) {
        0 => (true, false),
        1 => (false, true),
        _ => (true, true),
    };
    let (name, count) = (&target.name, others.len());
    cluster.recorder.event(format!(
        "{name} is cut off from {count} members for {duration:?} \
         (sending: {loses_sent}, receiving: {loses_received})"
    ));
    if loses_sent {
        cluster
            .network
            .block(others.iter().map(|id| (target.id, *id)));
    }
    if loses_received {
        cluster
            .network
            .block(others.iter().map(|id| (*id, target.id)));
    }
    sleep(duration).await;
    cluster.network.unblock_all();
    cluster.recorder.event("the network is whole");
}

/// Breaks the link between the target and one other member.
async fn break_link(cluster: &Cluster, rng: &mut Rng, target: &Process, duration: Duration) {
    let Some(other) = rng.choose(&cluster.running()) else {
        return;
    };
    cluster.recorder.event(format!(
        "the link between {} and {} is broken for {duration:?}",
        target.name, other.name
    ));
    cluster
        .network
        .block([(target.id, other.id), (other.id, target.id)]);
    sleep(duration).await;
    cluster.network.unblock_all();
    cluster.recorder.event("the network is whole");
}

/// Crashes the target, or all members.
async fn crash(cluster: &Cluster, rng: &mut Rng, target: &Process, duration: Duration) {
    let names: Vec<String> = if rng.percent(20) {
        cluster
            .running()
            .into_iter()
            .map(|process| process.name)
            .collect()
    } else {
        vec![target.name.clone()]
    };
    cluster
        .recorder
        .event(format!("{names:?} crash for {duration:?}"));
    for name in &names {
        cluster.crash(name).await;
    }
    sleep(duration).await;
    for name in &names {
        cluster.restart(name).await;
    }
    cluster.recorder.event(format!("{names:?} run again"));
}

async fn stop(cluster: &Cluster, target: &Process, duration: Duration) {
    let name = &target.name;
    cluster
        .recorder
        .event(format!("{name} stops for {duration:?}"));
    cluster.stop(name).await;
    sleep(duration).await;
    cluster.restart(name).await;
    cluster.recorder.event(format!("{name} runs again"));
}

async fn freeze(cluster: &Cluster, target: &Process, duration: Duration) {
    let name = &target.name;
    cluster
        .recorder
        .event(format!("{name} is frozen for {duration:?}"));
    target.set_frozen(true);
    sleep(duration).await;
    target.set_frozen(false);
    cluster.recorder.event(format!("{name} continues"));
}

/// Freezes the target again and again, so that its clock counts half of the ticks.
async fn slow_clock(cluster: &Cluster, target: &Process, duration: Duration) {
    let name = &target.name;
    cluster
        .recorder
        .event(format!("the clock of {name} is slow for {duration:?}"));
    let end = Instant::now() + duration;
    while Instant::now() < end {
        target.set_frozen(true);
        sleep(Duration::from_millis(200)).await;
        target.set_frozen(false);
        sleep(Duration::from_millis(20)).await;
    }
    cluster
        .recorder
        .event(format!("the clock of {name} is right"));
}

async fn slow_disk(cluster: &Cluster, rng: &mut Rng, target: &Process, duration: Duration) {
    let slowest = rng.pick(&[50, 500, 4_000]);
    let name = &target.name;
    cluster.recorder.event(format!(
        "writes of {name} take up to {slowest} ms for {duration:?}"
    ));
    let members = cluster.members();
    let disks = members.iter().filter(|member| member.options.name == *name);
    disks
        .clone()
        .for_each(|member| member.disk.set_slowest(Some(slowest)));
    sleep(duration).await;
    disks.for_each(|member| member.disk.set_slowest(None));
}

async fn hang_disk(cluster: &Cluster, target: &Process, duration: Duration) {
    let name = &target.name;
    cluster
        .recorder
        .event(format!("the disk of {name} hangs for {duration:?}"));
    target.disk.set_hanging(true);
    sleep(duration).await;
    target.disk.set_hanging(false);
}

async fn bad_network(cluster: &Cluster, rng: &mut Rng, duration: Duration) {
    let quality = Quality {
        slowest: rng.pick(&[5, 50, 400]),
        loss: rng.pick(&[0, 5, 30]),
        reorders: rng.percent(50),
    };
    cluster
        .recorder
        .event(format!("{quality:?} for {duration:?}"));
    cluster.network.set_quality(quality);
    sleep(duration).await;
    cluster.network.set_quality(Quality::NORMAL);
}
