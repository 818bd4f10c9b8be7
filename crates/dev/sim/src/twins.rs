//! A restart of the agent at any point changes no outcome.
//!
//! Two clusters of one machine get the same requests. In one of them, fleetd is killed before or after
//! a random call to systemd while it carries out each request. When both have converged, they must have
//! the same files, states and running units, and must have started each unit equally often.

use std::time::Duration;

use anyhow::{Context as _, Result};
use fleetd::daemon::Shutdown;
use testkit::Rng;
use tokio::time::{sleep, timeout};

use crate::at_rest::{Appearance, find_change};
use crate::cluster::{Layout, SimCluster};
use crate::machine::SimMachine;
use crate::stats::Stats;
use crate::stimulus::Stimulus;
use crate::trace::Trace;
use crate::units::Catalog;
use crate::workload::{self, Request};

const REQUESTS: usize = 12;
/// The latest point at which fleetd is killed, if it has not made enough calls.
const KILL_TIMEOUT: Duration = Duration::from_secs(3);
/// The files and fields that have revisions of the store, which a restart advances.
const REVISIONS: [&str; 3] = ["fleet-fence.env", ".fleet-start-requests", "start_request"];

/// Compares the two clusters after each request.
pub(crate) async fn run(rng: &mut Rng, trace: &Trace, stats: &mut Stats) -> Result<()> {
    trace.log("two machines with the same requests");
    let layout = Layout {
        machines: 1,
        ttl: Duration::from_secs(5),
        catalog: Catalog::choose(rng, 2),
    };
    let same = rng.fork();
    let boot = |name| {
        Box::pin(SimCluster::new(
            same.clone(),
            trace.labeled(name),
            layout.clone(),
        ))
    };
    let (mut steady, mut killed) = (boot("steady").await?, boot("killed").await?);
    converge(&mut steady, &mut killed).await;
    for _ in 0..REQUESTS {
        if trace.violation().is_some() {
            break;
        }
        let request = workload::random_request(rng, &layout.catalog);
        let stimulus = Stimulus::random(rng, &layout.catalog).filter(|_| rng.percent(30));
        machine(&mut killed)?.hang_after(rng.range(0..=15));
        for cluster in [&mut steady, &mut killed] {
            change(cluster, &request, stimulus.as_ref()).await?;
        }
        let interrupted = machine(&mut killed)?;
        if timeout(KILL_TIMEOUT, interrupted.hung()).await.is_ok() {
            stats.count_fault("InterruptFleetd");
        }
        trace.log("killing fleetd");
        interrupted.stop_fleetd(Shutdown::KeepUnits).await;
        sleep(rng.millis(0..=1_500)).await;
        interrupted.start_fleetd().await;
        converge(&mut steady, &mut killed).await;
        if let Some(change) = find_change(&outcome(&steady), &outcome(&killed)) {
            trace.record_violation(format_args!("because fleetd was restarted, {change}"));
        }
    }
    for cluster in [&mut steady, &mut killed] {
        machine(cluster)?.stop_fleetd(Shutdown::KeepUnits).await;
        cluster.observer.stop();
    }
    Ok(())
}

async fn change(
    cluster: &mut SimCluster,
    request: &Request,
    stimulus: Option<&Stimulus>,
) -> Result<()> {
    match stimulus {
        Some(stimulus) => cluster.stimulate(stimulus)?,
        None => cluster.send(request).await,
    }
    Ok(())
}

async fn converge(steady: &mut SimCluster, killed: &mut SimCluster) {
    tokio::join!(steady.wait_until_converged(), killed.wait_until_converged());
}

fn machine(cluster: &mut SimCluster) -> Result<&mut SimMachine> {
    let machine = cluster.machines.values_mut().next();
    machine.context("the cluster has no machine")
}

fn outcome(cluster: &SimCluster) -> Appearance {
    let mut outcome = Appearance::new();
    for machine in cluster.machines.values() {
        outcome.extend(cluster.appearance(machine));
        for (unit, count) in machine.ended_runs() {
            outcome.insert(
                format!("the number of ended runs of {unit}"),
                count.to_string(),
            );
        }
    }
    for (subject, content) in &mut outcome {
        if REVISIONS.iter().any(|it| subject.contains(it)) {
            content.clear();
        }
    }
    outcome
}
