//! An external etcd, with the commands of `docs/guides/etcd.md`.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use integration::{Backing, Cluster, Etcd, wait_for};

use crate::eventually::{wait_for_output, wait_for_text, wait_until_destroyed};
use crate::support::{
    RunningUnits, SLEEP, TTL, ensure_failed_with, ensure_undisturbed, run_story, running_units,
    start_jobs, start_test_unit, stderr_of,
};

/// Moves all machines to new records, one after the other, after `edit` has changed `fleet.conf`.
/// The first one is away for so long that the others consider it lost.
fn change_records(cluster: &Cluster, edit: &str) -> Result<()> {
    let running = running_units(cluster)?;
    cluster.fleetctl("export units")?;
    let all_machines = "$(fleetctl list-machines --full --no-legend --fields=machine)";
    cluster.fleetctl(&format!("cordon --grace 1h {all_machines}"))?;

    let mut join = "fleetctl cluster init".to_owned();
    for machine in cluster.lab.machines() {
        let forget = "rm -rf /var/lib/fleet/identity /var/lib/fleet/store";
        let script = format!("{edit} && {forget} && systemctl restart fleet && {join}");
        let output = machine.read(["sh", "-c", &script])?;
        if join.ends_with("init") {
            join = output.lines().last().context("no join command")?.to_owned();
            sleep(2 * TTL);
        }
    }
    cluster.wait_for_members(3)?;
    wait_for_orphans(cluster, &running)?;
    let units = cluster.units()?;
    ensure!(units.len() == running.len(), "a unit runs twice: {units:?}");
    cluster.fleetctl("import --from-machines")?;
    cluster.fleetctl("import units")?;
    start_test_unit(cluster, "next.service")?;
    cluster.fleetctl("destroy next.service")?;
    wait_until_destroyed(cluster, "next.service")?;
    ensure_undisturbed(cluster, &running)
}

fn wait_for_orphans(cluster: &Cluster, running: &RunningUnits) -> Result<()> {
    wait_for(
        "the orphaned units",
        Duration::from_secs(40),
        || match cluster.try_fleetctl("list-units") {
            Ok(output) if running.keys().all(|unit| stderr_of(&output).contains(unit)) => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
}

/// Debian's etcd may renew leases through a server that does not lead.
fn ensure_defect_is_named(cluster: &Cluster) -> Result<()> {
    for command in ["cluster status", "why db.service"] {
        wait_for_output(cluster, command, "Install etcd 3.4.31")?;
    }
    Ok(())
}

/// Writes to etcd until it is full.
fn fill(etcd: &Etcd) -> Result<()> {
    let stuffing = "x".repeat(100_000);
    for _ in 0..400 {
        if let Err(error) = etcd.ctl(["put", "/stuffing", &stuffing]) {
            let error = format!("{error:#}");
            ensure!(error.contains("database space exceeded"), "{error}");
            return Ok(());
        }
    }
    bail!("etcd is not full")
}

fn revision(etcd: &Etcd) -> Result<String> {
    let status = etcd.ctl(["endpoint", "status", "-w", "json"])?;
    let status: serde_json::Value = serde_json::from_str(&status)?;
    Ok(status[0]["Status"]["header"]["revision"].to_string())
}

fn a_full_etcd_is_explained_and_can_be_cleaned() -> Result<()> {
    run_story("full-e", 1, Backing::Etcd, |cluster| {
        let before = start_jobs(cluster, 2)?;
        let etcd = cluster.lab.etcd();
        etcd.stop()?;
        etcd.start_with(&["--quota-backend-bytes=16000000"])?;
        cluster.wait_for_members(1)?;
        fill(&etcd)?;
        cluster.write_unit("next.service", SLEEP)?;
        let refused = cluster.try_fleetctl("start next.service")?;
        ensure_failed_with(&refused, "the cluster's store is full and takes no changes")?;
        wait_for_text(&["is full and takes no changes"], || {
            cluster.machine("m1")?.journal("fleet.service")
        })?;

        etcd.ctl(["compact", &revision(&etcd)?])?;
        etcd.ctl(["defrag", "--cluster"])?;
        etcd.ctl(["alarm", "disarm"])?;
        start_test_unit(cluster, "next.service")?;
        ensure_undisturbed(cluster, &before)
    })
}

/// Takes several minutes, because fleetd looks at etcd once a minute.
fn the_leader_compacts_the_history() -> Result<()> {
    run_story("compacted-e", 1, Backing::Etcd, |cluster| {
        let etcd = cluster.lab.etcd();
        let before = revision(&etcd)?;
        let option = "echo etcd_compaction_retention=1m >>/etc/fleet/fleet.conf";
        let restart = format!("{option} && systemctl restart fleet");
        cluster.machine("m1")?.read(["sh", "-c", &restart])?;
        wait_for("the compaction", Duration::from_secs(240), || {
            let earlier = etcd.ctl(["get", "/", &format!("--rev={before}")]);
            match earlier.map_err(|error| format!("{error:#}")) {
                Err(error) if error.contains("has been compacted") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        start_test_unit(cluster, "next.service").map(drop)
    })
}

/// With the steps of the guide, no unit stops.
fn a_cluster_moves_to_an_external_etcd_and_back() -> Result<()> {
    run_story("external-s", 3, Backing::EmbeddedStore, |cluster| {
        cluster.start("db.service", &format!("{SLEEP}[X-Fleet]\nFence=yes\n"))?;
        start_jobs(cluster, 6)?;
        let before = running_units(cluster)?;
        let etcd = cluster.lab.start_etcd_cluster()?;
        let add = format!("echo 'etcd_servers={}' >>/etc/fleet/fleet.conf", etcd.url());
        change_records(cluster, &add)?;
        cluster.fleetctl("cluster token")?;
        ensure_defect_is_named(cluster)?;
        change_records(cluster, "sed -i /^etcd_servers=/d /etc/fleet/fleet.conf")?;
        ensure_undisturbed(cluster, &before)
    })
}

mod long {
    crate::support::tests! {
        a_full_etcd_is_explained_and_can_be_cleaned,
        the_leader_compacts_the_history,
        a_cluster_moves_to_an_external_etcd_and_back,
    }
}
