//! Clusters in which the previous release and this one run side by side, as during an upgrade of one
//! machine after the other, and back.

pub(crate) mod refusals;
mod saved_clusters;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab, Machine, wait_for};

use crate::support::{
    KEY_PREFIX, RunningUnits, SLEEP, ensure_undisturbed, etcdctl, read_uptime_copy, run_on,
    running_units,
};

/// Notes when it has stopped, by the clock that all machines share.
const FENCED: &str = "[Service]\nExecStart=/bin/sleep infinity\nExecStopPost=/bin/cp /proc/uptime /root/down\n\
                      TimeoutStopSec=1\n[X-Fleet]\nFence=yes\n";

#[test]
fn machines_are_upgraded_from_the_previous_release() -> Result<()> {
    run("upgrade", Backing::EmbeddedStore, upgrade_and_return)
}

/// Boots three machines with the previous release.
pub(crate) fn run(name: &str, backing: Backing, story: fn(&Cluster) -> Result<()>) -> Result<()> {
    let mut cluster = Cluster::boot(Lab::unique(name)?, 3, backing, &previous()?)?;
    run_on(&mut cluster, name, backing, |cluster| story(cluster))
}

/// The previous release with its own default for `agent_ttl`, as [`present`] has.
fn previous() -> Result<Fleet> {
    Ok(Fleet::previous()?.conf("verbosity=1"))
}

pub(crate) fn present() -> Result<Fleet> {
    Ok(Fleet::built()?.conf("verbosity=1"))
}

/// Gives each machine a unit with a fence, and one without.
fn start_pinned_units(cluster: &Cluster) -> Result<RunningUnits> {
    for machine in cluster.lab.machines() {
        let name = machine.name();
        let pinned = format!("{SLEEP}[X-Fleet]\nMachineMetadata=name={name}\n");
        cluster.start(&format!("stays-{name}.service"), &pinned)?;
        cluster.start(
            &format!("fenced-{name}.service"),
            &format!("{pinned}Fence=yes\n"),
        )?;
    }
    running_units(cluster)
}

fn upgrade_and_return(cluster: &Cluster) -> Result<()> {
    let (previous, present) = (&previous()?, &present()?);
    let before = start_pinned_units(cluster)?;
    let mut first_upgraded = None;
    for machine in cluster.lab.machines() {
        install_beside_units(cluster, machine, present, &before)?;
        let upgraded = *first_upgraded.get_or_insert(machine);
        if machine.name() != "m3" {
            // one leader of each release
            for leader in [upgraded.name(), "m3"] {
                exercise(cluster, leader)
                    .with_context(|| format!("{} upgraded, {leader} leads", machine.name()))?;
            }
            start_again(cluster)?;
            cluster.fleetctl("destroy fails.service")?;
        }
    }
    ensure_undisturbed(cluster, &before)?;
    exercise(cluster, "m2").context("all upgraded")?;
    start_again(cluster)?;
    for machine in cluster.lab.machines() {
        install_beside_units(cluster, machine, previous, &before)?;
        for leader in ["m1", "m3"] {
            exercise(cluster, leader)
                .with_context(|| format!("{} downgraded, {leader} leads", machine.name()))?;
        }
    }
    cluster.fleetctl("restart fails.service")?;
    ensure_undisturbed(cluster, &before)
}

/// Replaces fleet on one machine, with the configuration that the cluster has given it.
pub(crate) fn install(cluster: &Cluster, machine: &Machine, fleet: &Fleet) -> Result<()> {
    let config = machine.read_file("/etc/fleet/fleet.conf")?;
    let config = String::from_utf8_lossy(&config).into_owned();
    let lines = config.lines().filter(|line| {
        let is_set = |name: &str| line.starts_with(name);
        is_set("metadata") || is_set("etcd_servers")
    });
    let fleet = lines.fold(fleet.clone().disabled(), Fleet::conf);
    machine.replace_fleet(&fleet)?;
    cluster.wait_for_members(3)
}

/// As [`install`]. All units keep their processes.
fn install_beside_units(
    cluster: &Cluster,
    machine: &Machine,
    fleet: &Fleet,
    before: &RunningUnits,
) -> Result<()> {
    install(cluster, machine, fleet)?;
    // once this runs, the new fleetd has renewed the lease for the fenced units
    let witness = format!(
        "{SLEEP}[X-Fleet]\nFence=yes\nMachineMetadata=name={}\n",
        machine.name()
    );
    cluster.start("witness.service", &witness)?;
    cluster.fleetctl("destroy witness.service")?;
    ensure_undisturbed(cluster, before)
}

/// Makes a machine the leader.
fn elect(cluster: &Cluster, name: &str) -> Result<()> {
    let id = cluster.machine(name)?.id();
    let key = format!("{KEY_PREFIX}leader");
    wait_for(&format!("{name} to lead"), Duration::from_secs(120), || {
        let failed = |error: anyhow::Error| format!("{error:#}");
        let leader = etcdctl(cluster, &["get", "--print-value-only", &key]).map_err(failed)?;
        if leader.contains(id) {
            return Ok(());
        }
        if !leader.trim().is_empty() {
            etcdctl(cluster, &["del", &key]).map_err(failed)?;
        }
        Err(leader)
    })
}

/// Sends all commands to a machine of each release, for units on every machine.
fn exercise(cluster: &Cluster, leader: &str) -> Result<()> {
    elect(cluster, leader)?;
    for client in ["m1", "m3"] {
        let client = cluster.machine(client)?;
        let names: Vec<String> = (1..=3)
            .map(|number| format!("unit-m{number}.service"))
            .collect();
        for (machine, unit) in cluster.lab.machines().iter().zip(&names) {
            let text = format!(
                "{SLEEP}[X-Fleet]\nMachineMetadata=name={}\n",
                machine.name()
            );
            client.write_file(format!("/root/{unit}"), text)?;
        }
        let units = names.join(" ");
        let states = |expected: &str| ensure_states(cluster, &names, expected);
        for (command, expected) in [
            ("start", "active"),
            ("stop", "inactive"),
            ("start", "active"),
            ("unload", "inactive"),
            ("start", "active"),
            ("destroy", "inactive"),
        ] {
            fleetctl(client, &format!("{command} {units}"))?;
            states(expected).with_context(|| format!("{command} on {}", client.name()))?;
        }
        move_fenced_unit(cluster, client)?;
    }
    Ok(())
}

/// Runs fleetctl on a machine. A command that hangs fails.
fn fleetctl(machine: &Machine, line: &str) -> Result<String> {
    let script = format!("cd /root && exec timeout 120 fleetctl {line}");
    machine.read(["sh", "-c", &script])
}

/// Waits until systemd says on each machine that its unit has this state.
fn ensure_states(cluster: &Cluster, units: &[String], expected: &str) -> Result<()> {
    for (machine, unit) in cluster.lab.machines().iter().zip(units) {
        let what = format!("{unit} to be {expected} on {}", machine.name());
        wait_for(&what, Duration::from_secs(60), || {
            let state = machine
                .property(unit, "ActiveState")
                .map_err(|error| format!("{error:#}"))?;
            if state == expected {
                Ok(())
            } else {
                Err(state)
            }
        })?;
    }
    Ok(())
}

/// A fenced unit visits every machine, and never runs on two of them.
fn move_fenced_unit(cluster: &Cluster, client: &Machine) -> Result<()> {
    client.write_file("/root/db.service", FENCED)?;
    fleetctl(client, "start db.service")?;
    for target in cluster.lab.machines() {
        let previous = cluster.wait_active("db.service")?;
        if previous == target.name() {
            continue;
        }
        fleetctl(client, &format!("move db.service {}", target.id()))?;
        let what = format!("db.service runs on {} only", target.name());
        cluster.wait_where("db.service", &what, |rows| match rows {
            [row] if row.machine == target.name() && row.active == "active" => Some(()),
            _ => None,
        })?;
        let stopped = read_uptime_copy(cluster, &previous, "/root/down")?;
        let started = target.property("db.service", "ExecMainStartTimestampMonotonic")?;
        let started = started.parse::<f64>()? / 1e6;
        ensure!(
            stopped < started,
            "db.service stopped on {previous} at {stopped} s and started on {} at {started} s",
            target.name()
        );
    }
    fleetctl(client, "destroy db.service").map(drop)
}

/// A fenced service whose process was killed, on m3.
fn fail(cluster: &Cluster) -> Result<()> {
    let pinned = format!("{SLEEP}[X-Fleet]\nFence=yes\nMachineMetadata=name=m3\n");
    cluster.start("fails.service", &pinned)?;
    cluster.wait_active("fails.service")?;
    let kill = ["systemctl", "kill", "--signal=KILL", "fails.service"];
    cluster.machine("m3")?.read(kill)?;
    crate::support::wait_for_state(cluster, "fails.service", "failed")
}

fn start_again(cluster: &Cluster) -> Result<()> {
    fail(cluster)?;
    cluster.fleetctl("start fails.service").map(drop)
}

mod long {
    use super::*;

    #[test]
    fn machines_on_etcd_are_upgraded_from_the_previous_release() -> Result<()> {
        run("upgrade", Backing::Etcd, upgrade_and_return)
    }
}
