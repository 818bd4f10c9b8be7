//! The plan as the operator sees it.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::{Deployment, DeploymentUnit};
use model::deployment::Action;
use terminal::format::{MachineAddresses, names, or_dash};
use terminal::table;

use crate::unit_argument::service_of;

/// The actions that the summary counts, in its order.
const COUNTED: [&str; 8] = [
    "add", "change", "reload", "restart", "start", "load", "adopt", "remove",
];

/// Formats a line for each unit that does not stay as it is.
pub(super) fn format_units(deployment: &Deployment, machines: &MachineAddresses) -> String {
    let rows = deployment.units.iter().map(|unit| {
        let machine = if unit.global && unit.action != Action::Add {
            "all".to_owned()
        } else {
            machines.machine(&unit.machine_id, false)
        };
        [
            unit.name.clone(),
            action(unit),
            machine,
            or_dash(&unit.reason),
        ]
    });
    table::with_header(["UNIT", "ACTION", "MACHINE", "REASON"], rows)
}

/// Counts the units by action, such as `2 to add, 1 to remove, 12 unchanged`.
pub(super) fn summarize(deployment: &Deployment) -> String {
    let actions: Vec<String> = deployment.units.iter().map(action).collect();
    let count = |name: &str| actions.iter().filter(|action| *action == name).count();
    let counted = COUNTED.into_iter().filter(|name| count(name) > 0);
    let mut parts: Vec<String> = counted
        .map(|action| format!("{} to {action}", count(action)))
        .collect();
    let unchanged = deployment.unchanged + count(Action::Keep.as_str()) as u64;
    parts.push(format!("{unchanged} unchanged"));
    parts.join(", ")
}

/// Names the services in the order in which they change. Empty if all change at the same time.
pub(super) fn format_order(deployment: &Deployment) -> String {
    let mut stages: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
    let is_change = |unit: &&DeploymentUnit| unit.action.known().is_some_and(Action::is_change);
    for unit in deployment.units.iter().filter(is_change) {
        let services = stages.entry(unit.stage).or_default();
        services.insert(service_of(&unit.name));
    }
    if stages.len() < 2 {
        return String::new();
    }
    let stages = stages.values().map(|stage| names(&Vec::from_iter(stage)));
    format!("Order: {}", stages.collect::<Vec<_>>().join(", then "))
}

/// The text of the column `ACTION`. Scripts read it, so later actions are mapped to the words of
/// 1.0.0. The column `REASON` tells them apart.
fn action(unit: &DeploymentUnit) -> String {
    match unit.action.known() {
        Some(Action::Run | Action::Retry) => Action::Restart.to_string(),
        Some(Action::RemoveSurplus) => Action::Remove.to_string(),
        _ => unit.action.to_string(),
    }
}
