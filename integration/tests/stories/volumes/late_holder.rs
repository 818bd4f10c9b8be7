//! After a power cut of several machines, the replicas give the holder time to boot.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use super::{REPLICATE, ensure_complete, start_ledger, wait_for_start};
use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
use crate::support::run_story;

const BOOT_TIME: Duration = Duration::from_secs(120);

/// Longer than a failover takes on a busy host, and much shorter than [`BOOT_TIME`].
const FAILOVER_TIME: Duration = Duration::from_secs(40);

/// Starts the ledger on m2, and cuts the power of m2 and `others`. These boot after `outage`.
fn cut_power(cluster: &Cluster, others: &[&str], outage: Duration) -> Result<()> {
    cluster.ensure_certificates()?;
    let options = format!("{REPLICATE}\nVolumeMaxLossSec=15");
    start_ledger(cluster, "orders", &options)?;
    cluster.wait_for_votes()?;
    cluster.wait_for_replicas("orders")?;
    let holder = cluster.machine("m2")?;
    wait_for_text(&["replicas in sync"], || holder.journal("fleet.service"))?;
    let others = others.iter().map(|name| cluster.machine(name));
    let others = others.collect::<Result<Vec<_>>>()?;
    holder.kill()?;
    others.iter().copied().try_for_each(Machine::kill)?;
    std::thread::sleep(outage);
    others.into_iter().try_for_each(Machine::boot)
}

fn wait_until_awaited(cluster: &Cluster) -> Result<()> {
    wait_for_output(cluster, "why orders", "gets two minutes to boot")?;
    wait_for_output(cluster, "why orders", "fleetctl volume adopt").map(drop)
}

/// Waits for that start of the ledger, which must be on a replica. Returns how long it has taken.
fn wait_for_successor(cluster: &Cluster, number: usize) -> Result<Duration> {
    let since = Instant::now();
    let starts = cluster
        .machine("m1")?
        .shared_storage()
        .join("orders.starts");
    wait_for("a successor", BOOT_TIME + TIMEOUT, || {
        let starts = std::fs::read_to_string(&starts).unwrap_or_default();
        (starts.lines().count() >= number)
            .then_some(())
            .ok_or(starts)
    })?;
    let start = wait_for_start(cluster, "orders", number)?;
    ensure!(start.machine != "m2" && start.count > 0, "{start:?}");
    Ok(since.elapsed())
}

#[test]
fn a_holder_that_boots_late_loses_no_write() -> Result<()> {
    run_story("late", 3, Backing::EmbeddedStore, |cluster| {
        cut_power(cluster, &["m1", "m3"], Duration::ZERO)?;
        wait_until_awaited(cluster)?;
        // the wait outlasts a restart of fleetd, and of the leader
        for name in ["m1", "m3"] {
            cluster
                .machine(name)?
                .read(["systemctl", "restart", "fleet"])?;
        }
        wait_until_awaited(cluster)?;
        let holder = cluster.machine("m2")?;
        holder.boot()?;
        ensure_complete(cluster, "orders", 2, "m2")?;

        // the holder has been back, so its next power cut is that of one machine
        cluster.wait_for_votes()?;
        cluster.wait_for_replicas("orders")?;
        holder.kill()?;
        let time = wait_for_successor(cluster, 3)?;
        ensure!(time < FAILOVER_TIME, "the failover took {time:?}");
        Ok(())
    })
}

mod long {
    use super::*;

    /// Longer than `VolumeMaxLossSec=`.
    const OUTAGE: Duration = Duration::from_secs(25);

    #[test]
    fn a_unit_continues_when_two_of_three_machines_return() -> Result<()> {
        run_story("outage", 3, Backing::EmbeddedStore, |cluster| {
            cut_power(cluster, &["m1", "m3"], OUTAGE)?;
            let time = wait_for_successor(cluster, 2)?;
            ensure!(time > BOOT_TIME - FAILOVER_TIME, "it waited for {time:?}");
            Ok(())
        })
    }

    #[test]
    fn a_unit_continues_when_the_majority_returns() -> Result<()> {
        run_story("majority", 3, Backing::EmbeddedStore, |cluster| {
            cut_power(cluster, &["m3"], OUTAGE)?;
            wait_for_successor(cluster, 2).map(drop)
        })
    }

    #[test]
    fn an_operator_ends_the_wait_for_the_holder() -> Result<()> {
        run_story("late-adopt", 3, Backing::Etcd, |cluster| {
            cut_power(cluster, &["m1", "m3"], Duration::ZERO)?;
            wait_until_awaited(cluster)?;
            let since = Instant::now();
            cluster.fleetctl("volume adopt --yes orders")?;
            wait_for_successor(cluster, 2)?;
            ensure!(since.elapsed() < FAILOVER_TIME, "{:?}", since.elapsed());
            Ok(())
        })
    }
}
