//! Units that stay, and need one that a deployment removes.

use std::collections::BTreeSet;

use api_types::warning::{Warning, WarningKind};
use deployment_plan::Plan;
use model::requirements::ties;
use model::{Cluster, DesiredState};
use quadlet::{Quadlet, QuadletKind};
use unitfile::{Hash, UnitFile, UnitName};

/// Returns a warning for each launched unit of any set that the removal of another one takes down.
pub(crate) fn lost_dependencies(plan: &Plan, cluster: &Cluster) -> Vec<Warning> {
    let planned = &plan.content.units;
    let removed = planned.iter().filter(|unit| unit.action.is_removal());
    let removed = BTreeSet::from_iter(removed.map(|unit| unit.name.as_str()));
    if removed.is_empty() {
        return Vec::new();
    }
    let staying = planned.iter().filter(|unit| !unit.action.is_removal());
    let others = cluster.units.values();
    let others = others.filter(|unit| plan.content.unit(unit.name.as_str()).is_none());
    let units = staying.map(|unit| (&unit.name, unit.hash, unit.state));
    let units = units.chain(others.map(|unit| (&unit.name, unit.hash, unit.desired)));
    let warning = |(name, hash, _): (&UnitName, Hash, _)| {
        let stored = || cluster.files.get(&hash).map(|record| &record.file);
        lost_dependency(name, plan.files.get(&hash).or_else(stored)?, &removed)
    };
    let launched = units.filter(|(_, _, state)| *state == DesiredState::Launched);
    launched.filter_map(warning).collect()
}

/// Returns a warning if a unit with this file stops with one of the `removed` units.
pub fn lost_dependency(
    name: &UnitName,
    file: &UnitFile,
    removed: &BTreeSet<&str>,
) -> Option<Warning> {
    let mut needed = ties(name, file).into_iter().map(|peer| peer.name);
    let lost = needed.find(|dependency| removed.contains(dependency.as_str()))?;
    Some(WarningKind::LostDependency.says(format!(
        "{name} needs {lost}, and stops when that is removed"
    )))
}

/// Returns an error message for each Quadlet that joins a network which this deployment removes. A
/// network that is merely missing from the directory is accepted: it may belong to another set.
pub(crate) fn removed_networks(plan: &Plan) -> impl Iterator<Item = String> {
    let is_removed = |name: &str| {
        plan.content
            .unit(name)
            .is_some_and(|unit| unit.action.is_removal())
    };
    let staying = plan
        .content
        .units
        .iter()
        .filter(|unit| unit.exists_afterwards());
    staying.filter_map(move |unit| {
        let mut uses = Quadlet::of(plan.files.get(&unit.hash)?)?.uses().into_iter();
        let lost = uses.find(|used| {
            used.name.kind == QuadletKind::Network && is_removed(used.service.as_str())
        })?;
        Some(format!(
            "{} joins {}, which the directory no longer has",
            unit.name, lost.name
        ))
    })
}
