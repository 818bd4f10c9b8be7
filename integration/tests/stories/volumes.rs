//! Data moves with its unit, is backed up, and survives its machine. A program counts its writes.

mod damaged_replicas;
mod going_back;
mod late_holder;
mod left_behind;
mod long;
mod on_demand;
mod one_writer;
mod only_machine;
mod ordinary_days;
mod without_fleetd;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::{TIMEOUT, wait_for_output};
use crate::support::run_story;

const LEDGER: &str = include_str!("volumes/ledger.py");

const FOLLOW: &str = "VolumeMode=follow";
const REPLICATE: &str = "VolumeMode=replicate\nVolumeSize=300M";

/// What the program has found at a start.
#[derive(Debug)]
struct Start {
    machine: String,
    count: u64,
    /// The acknowledged writes that are missing in SQLite, and in the mapped file.
    missing: [u64; 2],
}

fn ledger_unit(options: &str) -> String {
    format!(
        "[Service]\nExecStart=/usr/bin/python3 /mnt/shared/ledger.py %N\nStateDirectory=%N\n\
         [X-Fleet]\nUpdateSettleSec=1\n{options}\n"
    )
}

/// Starts the program as `NAME.service` on m2.
fn start_ledger(cluster: &Cluster, name: &str, options: &str) -> Result<()> {
    std::fs::write(
        cluster.machine("m1")?.shared_storage().join("ledger.py"),
        LEDGER,
    )?;
    cluster.fleetctl("cordon m1 m3")?;
    cluster.start(&format!("{name}.service"), &ledger_unit(options))?;
    cluster.fleetctl("uncordon m1 m3")?;
    wait_for_start(cluster, name, 1).map(drop)
}

/// Waits until the program has started so often and has written since. Its database must be intact.
fn wait_for_start(cluster: &Cluster, name: &str, number: usize) -> Result<Start> {
    let shared = cluster.machine("m1")?.shared_storage();
    let read = |suffix| {
        std::fs::read_to_string(shared.join(format!("{name}.{suffix}"))).unwrap_or_default()
    };
    let line = wait_for(&format!("start {number} of {name}"), TIMEOUT, || {
        read("starts")
            .lines()
            .nth(number - 1)
            .map(str::to_owned)
            .ok_or_else(|| read("starts"))
    })?;
    let [machine, "ok", count, in_sqlite, in_map] = Vec::from_iter(line.split(' '))[..] else {
        anyhow::bail!("{name}: {line}");
    };
    let before = read("acknowledged");
    wait_for("a write", TIMEOUT, || {
        (read("acknowledged") != before)
            .then_some(())
            .ok_or(&before)
    })?;
    Ok(Start {
        machine: machine.to_owned(),
        count: count.parse()?,
        missing: [in_sqlite.parse()?, in_map.parse()?],
    })
}

fn ensure_complete(cluster: &Cluster, name: &str, number: usize, machine: &str) -> Result<()> {
    let start = wait_for_start(cluster, name, number)?;
    ensure!(
        start.machine == machine && start.count > 0 && start.missing == [0, 0],
        "{name}: {start:?}"
    );
    Ok(())
}

#[test]
fn data_moves_with_its_unit_and_outlives_its_machine() -> Result<()> {
    run_story("volumes", 3, Backing::EmbeddedStore, |cluster| {
        cluster.machine("m3")?.give_own_disk(2)?;
        cluster.wait_for_votes()?;
        start_ledger(cluster, "files", FOLLOW)?;
        start_ledger(cluster, "orders", REPLICATE)?;
        cluster.fleetctl("move files m3")?;
        ensure_complete(cluster, "files", 2, "m3")?;
        cluster.fleetctl("move orders m3")?;
        ensure_complete(cluster, "orders", 2, "m3")?;
        cluster.fleetctl("volume backup files")?;
        cluster.wait_for_replicas("orders")?;

        cluster.machine("m3")?.cut_power()?;
        let start = wait_for_start(cluster, "orders", 3)?;
        ensure!(start.machine != "m3" && start.count > 0, "{start:?}");
        wait_for_output(cluster, "events orders", "continues with its replica")?;
        wait_for_output(
            cluster,
            "why files",
            "fleetctl volume restore files.service",
        )?;
        cluster.fleetctl("volume restore --yes files")?;
        let start = wait_for_start(cluster, "files", 3)?;
        // a frozen program has written to both files, or is between the two writes
        ensure!(
            start.count > 0 && start.missing[1].abs_diff(start.missing[0]) <= 1,
            "{start:?}"
        );
        Ok(())
    })
}
