//! Machines keep their units, fenced ones included, when the store's leader changes and after short
//! interruptions. All options have their defaults.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::{Backing, Cluster, Fleet, Lab, Machine, wait_for};
use nix::sys::signal::Signal;

use crate::eventually::wait_for_text;
use crate::support::{
    RunningUnits, SLEEP, ensure_undisturbed, running_units, start_jobs, start_test_unit,
};

/// Maximum time to elect a leader.
const TIMEOUT: Duration = Duration::from_secs(120);

const IDLE: &str = "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nGlobal=true\n";

/// A process for each processor of the host, on each machine.
const LOAD: &str = "[Service]\nExecStart=/bin/sh -c 'for i in $(seq $(nproc)); do while :; do :; done & done; wait'\n\
                    [X-Fleet]\nGlobal=true\n";

/// Three machines with ordinary and fenced units, and with `global` on each of them.
fn cluster_with(name: &str, global: &str) -> Result<(Cluster, RunningUnits)> {
    let fleet = Fleet::built()?;
    let cluster = Cluster::boot(Lab::unique(name)?, 3, Backing::EmbeddedStore, &fleet)?;
    cluster.write_unit("db@.service", &format!("{SLEEP}[X-Fleet]\nFence=yes\n"))?;
    let fenced: Vec<String> = (1..=6).map(|n| format!("db@{n}.service")).collect();
    cluster.fleetctl(&format!("start {}", fenced.join(" ")))?;
    start_jobs(&cluster, 3)?;
    cluster.start("global.service", global)?;
    let mut before = running_units(&cluster)?;
    // a global unit has a row for each machine
    before.remove("global.service");
    Ok((cluster, before))
}

/// The machine that leads the store.
pub(crate) fn leader(cluster: &Cluster) -> Result<&Machine> {
    wait_for("a leader", TIMEOUT, || {
        let status = cluster
            .fleetctl("cluster status --full")
            .map_err(|error| format!("{error:#}"))?;
        let row = status.lines().find(|line| line.contains("leader"));
        let id = row.and_then(|row| row.split_whitespace().next());
        let machines = cluster.lab.machines();
        let leader = machines.iter().find(|machine| Some(machine.id()) == id);
        leader.ok_or(status)
    })
}

#[test]
fn the_loss_of_the_leader_stops_no_unit() -> Result<()> {
    lose_leaders("leaders", IDLE)
}

mod long {
    use super::*;

    #[test]
    fn short_interruptions_stop_no_unit() -> Result<()> {
        interrupt_machines("interrupted", IDLE)
    }

    #[test]
    fn the_loss_of_the_leader_stops_no_unit_under_load() -> Result<()> {
        lose_leaders("leaders-busy", LOAD)
    }

    #[test]
    fn short_interruptions_stop_no_unit_under_load() -> Result<()> {
        interrupt_machines("interrupted-busy", LOAD)
    }
}

fn lose_leaders(name: &str, global: &str) -> Result<()> {
    let (cluster, before) = cluster_with(name, global)?;
    for round in 1..=4 {
        // the store loses its quorum if the previous leader has not returned yet
        cluster.wait_for_votes()?;
        let killed = leader(&cluster)?;
        killed.signal("fleetd", Signal::SIGKILL)?;
        // the others elect a leader, and systemd starts fleetd again
        let next = format!("next{round}.service");
        wait_for("the next leader", TIMEOUT, || {
            let started = start_test_unit(&cluster, &next);
            started.map_err(|error| format!("{error:#}"))
        })?;
        // a new leader counts all voters as online for some seconds
        wait_for_text(&[killed.id()], || {
            killed.read(["fleetctl", "list-machines", "--full"])
        })?;
        ensure_undisturbed(&cluster, &before)
            .with_context(|| format!("after change {round}\n{}", cluster.logs()))?;
    }
    Ok(())
}

fn interrupt_machines(name: &str, global: &str) -> Result<()> {
    let (cluster, before) = cluster_with(name, global)?;
    for machine in cluster.lab.machines() {
        machine.cut()?;
        sleep(Duration::from_secs(2));
        machine.heal()?;
        ensure_recovered(&cluster, machine, "cut", &before)?;
    }
    for machine in cluster.lab.machines() {
        machine.freeze("fleetd")?;
        sleep(Duration::from_secs(2));
        machine.thaw("fleetd")?;
        ensure_recovered(&cluster, machine, "frozen", &before)?;
    }
    Ok(())
}

/// Waits until the cluster is writable, then checks all units.
fn ensure_recovered(
    cluster: &Cluster,
    machine: &Machine,
    fault: &str,
    before: &RunningUnits,
) -> Result<()> {
    let unit = format!("/root/{fault}-{}.service", machine.name());
    machine.write_file(&unit, SLEEP)?;
    let recovered = wait_for("the machine to accept changes", TIMEOUT, || {
        let started = machine.read(["fleetctl", "start", &unit]);
        started.map_err(|error| format!("{error:#}"))
    });
    recovered
        .and_then(|_| ensure_undisturbed(cluster, before))
        .with_context(|| format!("{} was {fault}\n{}", machine.name(), cluster.logs()))
}
