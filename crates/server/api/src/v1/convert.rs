//! Converts records to the objects of API v1.

use api_types::v1;
use model::{Cluster, DesiredState, Machine, MachineId, Unit, UnitState};
use unitfile::{UnitFile, UnitName};

/// All units, by name.
pub(crate) fn units(cluster: &Cluster) -> Vec<v1::Unit> {
    let units = cluster.units.values();
    units.map(|record| unit(cluster, record)).collect()
}

pub(crate) fn unit(cluster: &Cluster, unit: &Unit) -> v1::Unit {
    let machine = cluster.targets.get(&unit.name);
    let file = cluster.files.get(&unit.hash);
    v1::Unit {
        current_state: current_state(cluster, unit).to_string(),
        desired_state: unit.desired.to_string(),
        machine_id: machine.map(ToString::to_string).unwrap_or_default(),
        name: unit.name.to_string(),
        options: file.map(|record| options(&record.file)).unwrap_or_default(),
    }
}

/// The `currentState` of a unit, for which clients of fleet 1.0 wait after each change.
///
/// In fleet 1.0 a unit is `launched` once its machine has tried to start it, even if systemd refuses
/// to. Therefore a unit has its desired state as soon as its machine has reported that it cannot
/// bring the unit there. Otherwise these clients would wait forever.
pub(super) fn current_state(cluster: &Cluster, unit: &Unit) -> DesiredState {
    // global units have no current state; clients expect `inactive`
    let reported = cluster.current_state(&unit.name).unwrap_or_default();
    if reported < unit.desired && has_failed_attempt(cluster, unit) {
        unit.desired
    } else {
        reported
    }
}

/// Whether the machine of a unit has reported why it cannot load or start the unit, or a machine has
/// refused the unit because it has one of its own with this name.
fn has_failed_attempt(cluster: &Cluster, unit: &Unit) -> bool {
    let states = cluster.unit_states.get(&unit.name);
    let Some(machine) = cluster.targets.get(&unit.name) else {
        let mut machines = cluster.machines.values();
        return machines.any(|machine| machine.own_units.contains_key(&unit.name));
    };
    let state = states.and_then(|states| states.get(machine));
    state.is_some_and(|state| {
        let attempted_file = state.rejected_hash.unwrap_or(state.hash);
        !state.problem.is_empty() && !state.starting && attempted_file == unit.hash
    })
}

/// The options of a unit file.
pub(crate) fn options(file: &UnitFile) -> Vec<v1::UnitOption> {
    file.options()
        .iter()
        .map(|option| v1::UnitOption {
            name: option.name.clone(),
            section: option.section.clone(),
            value: option.value.clone(),
        })
        .collect()
}

/// All unit states, by unit and machine.
pub(crate) fn unit_states(cluster: &Cluster) -> Vec<v1::UnitState> {
    let mut unit_states = Vec::new();
    for (name, states) in &cluster.unit_states {
        for (machine, state) in states {
            unit_states.push(unit_state(name, machine, state));
        }
    }
    unit_states
}

pub(crate) fn unit_state(name: &UnitName, machine: &MachineId, state: &UnitState) -> v1::UnitState {
    v1::UnitState {
        hash: state.hash.to_string(),
        machine_id: machine.to_string(),
        name: name.to_string(),
        systemd_active_state: state.active.clone(),
        systemd_load_state: state.load.clone(),
        systemd_sub_state: state.sub.clone(),
    }
}

/// All members of the cluster, with the metadata that the scheduler uses.
pub(crate) fn machines(cluster: &Cluster) -> Vec<v1::Machine> {
    let convert = |machine: &Machine| v1::Machine {
        id: machine.id.to_string(),
        metadata: cluster.effective_metadata(machine),
        primary_ip: machine.address.clone(),
    };
    cluster.machines.values().map(convert).collect()
}
