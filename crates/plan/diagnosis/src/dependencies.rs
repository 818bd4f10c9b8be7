//! Whether a unit lacks a service that it starts after (`After=`).
//!
//! systemd keeps such a unit running, and its health check may pass while its work fails.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{Problem, ProblemKind, Severity};
use model::boot_order::named_units;
use model::{Cluster, DesiredState, Kind, Unit, UnitState};
use unitfile::UnitName;

use crate::listed;

/// Reports each stopped service that launched units start after. That is no fault, because an
/// operator has asked for the stop.
pub(crate) fn stopped(cluster: &Cluster) -> Vec<Problem> {
    let candidates = cluster
        .units
        .values()
        .filter(|unit| is_stopped(cluster, unit));
    let mut users = BTreeMap::from_iter(candidates.map(|unit| (&unit.name, BTreeSet::new())));
    if users.is_empty() {
        return Vec::new();
    }
    for user in cluster.units.values().filter(|unit| is_launched(unit)) {
        for service in earlier_services(cluster, user) {
            users
                .entry(&service.name)
                .and_modify(|all| _ = all.insert(&user.name));
        }
    }
    users.retain(|service, users| !users.is_empty() && !has_trigger(cluster, service));
    let describe = |(service, users): (&UnitName, BTreeSet<&UnitName>)| {
        let message = format!(
            "{service} is stopped: it is missing for {} (After=); \"fleetctl start {service}\" starts it.",
            listed(&users)
        );
        let problem = ProblemKind::Need.with(Severity::Risk, message);
        problem.affecting(users.into_iter().chain([service]))
    };
    users.into_iter().map(describe).collect()
}

/// Names a service that the units start after and that does not work, with the remedy. It leaves out
/// other namespaces, whose state the users of these units may not see.
pub(crate) fn likely_cause(cluster: &Cluster, units: &[&Unit]) -> Option<String> {
    let namespace = |unit: &Unit| unit.requirements.as_ref()?.namespace.clone();
    units.iter().find_map(|unit| {
        let mut services =
            earlier_services(cluster, unit).filter(|it| namespace(it) == namespace(unit));
        services.find_map(|service| {
            let name = &service.name;
            let (state, command) =
                if is_launched(service) && !any_state(cluster, service, UnitState::is_ready) {
                    ("is not ready", "why")
                } else if is_stopped(cluster, service) && !has_trigger(cluster, name) {
                    ("is stopped", "start")
                } else {
                    return None;
                };
            Some(format!(
                "{name}, which it starts after, {state}; try \"fleetctl {command} {name}\""
            ))
        })
    })
}

/// The services of the cluster that a unit names in `After=`. Jobs are left out: they need not run.
fn earlier_services<'a>(cluster: &'a Cluster, unit: &Unit) -> impl Iterator<Item = &'a Unit> {
    let record = cluster.files.get(&unit.hash);
    let names = record.map(|it| named_units(&unit.name, &it.file, "Unit", "After"));
    let units = names
        .into_iter()
        .flatten()
        .filter_map(|name| cluster.units.get(&name));
    units.filter(|unit| matches!(kind(cluster, unit), Some(Kind::Service { .. })))
}

/// Whether a unit is neither launched nor started by systemd. One that was only submitted is left out,
/// unless a set has it: `After=` may name units that are optional.
fn is_stopped(cluster: &Cluster, unit: &Unit) -> bool {
    let is_unwanted = match unit.desired {
        DesiredState::Launched => false,
        DesiredState::Loaded => true,
        DesiredState::Inactive => unit.set.is_some() && !unit.name.is_template(),
    };
    is_unwanted && !any_state(cluster, unit, UnitState::occupies_machine)
}

/// Whether a launched socket, timer or path unit starts the service on demand.
fn has_trigger(cluster: &Cluster, service: &UnitName) -> bool {
    let launched = cluster.units.values().filter(|unit| is_launched(unit));
    launched
        .filter_map(|unit| kind(cluster, unit))
        .any(|kind| kind.activated_unit() == Some(service))
}

fn is_launched(unit: &Unit) -> bool {
    unit.desired == DesiredState::Launched
}

fn any_state(cluster: &Cluster, unit: &Unit, test: fn(&UnitState) -> bool) -> bool {
    let states = cluster.unit_states.get(&unit.name);
    states.is_some_and(|states| states.values().any(test))
}

fn kind(cluster: &Cluster, unit: &Unit) -> Option<Kind> {
    Some(Kind::of(&unit.name, &cluster.files.get(&unit.hash)?.file))
}
