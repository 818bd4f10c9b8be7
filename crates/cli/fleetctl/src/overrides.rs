//! Warns of machines' own drop-ins that override the cluster's unit files.

use std::collections::BTreeSet;

use api_types::v2::Override;
use api_types::warning::{Warning, WarningKind};
use client::Client;
use terminal::{format, warnings};

/// The number of drop-ins that `apply` names.
const MAX_NAMED: usize = 20;

/// How many units a request names. For more, fleetctl requests all overrides and filters them.
const MAX_SELECTED: usize = 50;

/// Describes the overrides of one unit, a line for each.
pub(crate) async fn describe(client: &Client, unit: &str, full: bool) -> String {
    let found = find(client, &[unit.to_owned()]).await;
    found
        .iter()
        .map(|overridden| warnings::line(&warning(overridden, full)))
        .collect()
}

/// Prints the overrides of these units.
pub(crate) async fn warn(client: &Client, units: &BTreeSet<&str>) {
    if units.is_empty() {
        return;
    }
    let named = units.iter().filter(|_| units.len() <= MAX_SELECTED);
    let mut found = find(client, &Vec::from_iter(named.map(ToString::to_string))).await;
    found.retain(|overridden| units.contains(overridden.unit.as_str()));
    for overridden in found.iter().take(MAX_NAMED) {
        warnings::warn(&warning(overridden, false));
    }
    if found.len() > MAX_NAMED {
        let more = found.len() - MAX_NAMED;
        warnings::warn(
            &WarningKind::Override.says(format!("{more} more drop-ins override unit files")),
        );
    }
}

/// Requests the overrides of these units, or of all if there are none. Errors are ignored:
/// fleet 1.0 lacks the route, and a missing warning must not fail the command.
async fn find(client: &Client, units: &[String]) -> Vec<Override> {
    client.overrides(units).await.unwrap_or_default().overrides
}

fn warning(found: &Override, full: bool) -> Warning {
    let Override { unit, path, .. } = found;
    let machine = format::machine(&found.machine_id, &found.primary_ip, full);
    let options = found.options.join("=, ");
    WarningKind::Override.says(format!(
        "{path} on {machine} overrides {options}= of {unit}"
    ))
}
