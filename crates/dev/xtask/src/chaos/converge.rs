//! Waits until a cluster has converged: every unit has its expected placement and state, and
//! fleet reports what systemd reports.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::{Cluster, Machine, wait_for};

use super::observe::{self, UnitState, UnitStates};
use super::workload::{Placement, Unit};

/// Far longer than a cluster needs, including expiring leases, slow stops and boots.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the cluster has converged, and returns the unit states and the time that it took.
/// `excluded` names a machine that is down or disconnected.
///
/// # Errors
/// The cluster does not converge in time; the message says what is missing.
pub(super) fn wait_until_converged(
    cluster: &Cluster,
    units: &[Unit],
    excluded: Option<&str>,
) -> Result<(UnitStates, Duration)> {
    let start = Instant::now();
    let machines: Vec<&Machine> = cluster
        .lab
        .machines()
        .iter()
        .filter(|machine| Some(machine.name()) != excluded)
        .collect();
    let goal = match excluded {
        Some(machine) => format!("the cluster without {machine} to converge"),
        None => "the cluster to converge".to_owned(),
    };
    let states = wait_for(&goal, TIMEOUT, || {
        check_converged(cluster, &machines, units).map_err(|error| format!("{error:#}"))
    })?;
    Ok((states, start.elapsed()))
}

/// The states of all units, if the cluster has converged.
fn check_converged(cluster: &Cluster, machines: &[&Machine], units: &[Unit]) -> Result<UnitStates> {
    for machine in machines {
        check_member(machine, machines.len())?;
    }
    let states = observe::unit_states(machines.iter().copied(), units)?;
    let names: BTreeSet<&str> = machines.iter().map(|machine| machine.name()).collect();
    for unit in units {
        check_unit(unit, &names, &states)?;
    }
    check_list_units(cluster, machines, &states)?;
    Ok(states)
}

/// fleetd is active on the machine and lists all machines.
fn check_member(machine: &Machine, count: usize) -> Result<()> {
    let state = machine.property("fleet.service", "ActiveState")?;
    ensure!(
        state == "active",
        "fleet.service on {} is {state}",
        machine.name()
    );
    let table = machine.read(["fleetctl", "list-machines", "--no-legend"])?;
    let listed = table.lines().count();
    ensure!(
        listed == count,
        "{} lists {listed} of {count} machines:\n{table}",
        machine.name()
    );
    Ok(())
}

/// The unit runs on the expected machines only, in the expected state.
fn check_unit(unit: &Unit, machines: &BTreeSet<&str>, states: &UnitStates) -> Result<()> {
    let instances: Vec<(&str, &UnitState)> = states
        .iter()
        .filter(|((name, _), _)| *name == unit.name)
        .map(|((_, machine), state)| (machine.as_str(), state))
        .collect();
    let actual: BTreeSet<&str> = instances.iter().map(|(machine, _)| *machine).collect();
    let is_placed = match &unit.placement {
        Placement::AnyMachine => actual.len() == 1,
        Placement::Machine(machine) => actual.iter().eq(machines.get(machine.as_str())),
        Placement::AllMachines => &actual == machines,
    };
    ensure!(is_placed, "{} is on {actual:?}", unit.name);
    for (machine, state) in instances {
        ensure!(
            has_expected_state(unit, state),
            "{} on {machine} is {state}",
            unit.name
        );
    }
    Ok(())
}

fn has_expected_state(unit: &Unit, state: &UnitState) -> bool {
    if unit.oneshot {
        state.active_state == "inactive" && state.result == "success"
    } else {
        state.active_state == "active"
    }
}

/// `fleetctl list-units` shows exactly what systemd reports.
fn check_list_units(cluster: &Cluster, machines: &[&Machine], states: &UnitStates) -> Result<()> {
    let Some(machine) = machines.first() else {
        return Ok(());
    };
    let listed: BTreeSet<_> = cluster
        .units_seen_by(machine)?
        .into_iter()
        .map(|row| (row.unit, row.machine, row.active, row.sub))
        .collect();
    let actual: BTreeSet<_> = states
        .iter()
        .map(|((unit, machine), state)| {
            (
                unit.clone(),
                machine.clone(),
                state.active_state.clone(),
                state.sub_state.clone(),
            )
        })
        .collect();
    let differences: Vec<_> = listed.symmetric_difference(&actual).collect();
    ensure!(
        differences.is_empty(),
        "fleet and systemd differ in {differences:?}"
    );
    Ok(())
}
