//! Which units systemd stops together, because of `Requires=`, `PartOf=`, `PropagatesStopTo=` and the
//! like. These options act within one machine.

use std::collections::BTreeSet;

use model::graph::reachable;
use model::{Cluster, MachineId, Requirements, UnitState};
use unitfile::UnitName;

/// These units, and those that stop with them.
pub(crate) fn with_dependents<'a>(
    cluster: &'a Cluster,
    machine: &MachineId,
    units: &[&'a UnitName],
) -> BTreeSet<&'a UnitName> {
    let is_up =
        |unit: &UnitName| state(cluster, unit, machine).is_some_and(UnitState::occupies_machine);
    reachable(units.iter().copied(), |unit| {
        let dependents = cluster.dependents.get(unit).into_iter().flatten();
        let stopped = requirements(cluster, unit)
            .into_iter()
            .flat_map(|options| &options.stops);
        dependents
            .chain(stopped)
            .filter(move |other| is_up(unit) && is_up(other))
    })
}

/// The other units whose stop stops a unit, with their states.
pub(crate) fn dependencies<'a>(
    cluster: &'a Cluster,
    machine: &'a MachineId,
    unit: &'a UnitName,
) -> impl Iterator<Item = (&'a UnitName, &'a UnitState)> {
    let all = reachable([unit], |unit| {
        let needed = requirements(cluster, unit)
            .into_iter()
            .flat_map(|options| &options.stops_with);
        needed.chain(cluster.stoppers.get(unit).into_iter().flatten())
    });
    let others = all.into_iter().filter(move |other| *other != unit);
    others.filter_map(|other| Some((other, state(cluster, other, machine)?)))
}

fn requirements<'a>(cluster: &'a Cluster, unit: &UnitName) -> Option<&'a Requirements> {
    cluster.units.get(unit)?.requirements.as_deref()
}

pub(crate) fn state<'a>(
    cluster: &'a Cluster,
    unit: &UnitName,
    machine: &MachineId,
) -> Option<&'a UnitState> {
    cluster.unit_states.get(unit)?.get(machine)
}
