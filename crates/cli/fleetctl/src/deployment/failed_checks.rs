//! Warns of services that have failed some health checks since a deployment changed them.

use std::collections::BTreeMap;

use api_types::v2::{Deployment, UnitStatus};
use api_types::warning::WarningKind;
use client::Client;
use model::deployment::Action;
use model::failed_checks::FailedChecks;
use terminal::warnings;

use crate::unit_argument::service_of;

/// Prints a line for each such service. The outcome of the deployment does not depend on it.
pub(super) async fn warn(client: &Client, deployment: &Deployment) {
    let changed = deployment.units.iter();
    let changed = changed.filter(|unit| unit.action != Action::Keep);
    let versions = BTreeMap::from_iter(changed.map(|unit| (&*unit.name, &*unit.hash)));
    let names = Vec::from_iter(versions.keys().map(ToString::to_string));
    let statuses = client.statuses_of(&names).await.unwrap_or_default();
    for (service, failed) in by_service(&statuses, &versions) {
        warnings::warn(
            &WarningKind::FailedChecks.says(format!("failed checks of {service}: {failed}")),
        );
    }
}

/// Adds up the failed checks of each service. Counts only units that run the hash in `versions`:
/// during a canary and after a rollback, some run the previous version.
fn by_service(
    statuses: &[UnitStatus],
    versions: &BTreeMap<&str, &str>,
) -> BTreeMap<String, FailedChecks> {
    let mut services: BTreeMap<String, FailedChecks> = BTreeMap::new();
    for UnitStatus { name, states, .. } in statuses {
        let deployed = states
            .iter()
            .filter(|state| versions.get(&**name) == Some(&&*state.hash));
        for failed in deployed.filter_map(|state| state.failed_checks()) {
            services.entry(service_of(name)).or_default().add(failed);
        }
    }
    services
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    fn status(name: &str, hash: &str, failed: u64) -> UnitStatus {
        let checks = json!({"current": {"failed": failed, "total": 10}});
        let states = json!([{"hash": hash, "health": {"failedChecks": checks}}]);
        serde_json::from_value(json!({"name": name, "states": states})).unwrap()
    }

    #[test]
    fn failures_of_the_previous_version_do_not_count_against_the_canary() {
        let versions = BTreeMap::from([("web@1.service", "new"), ("web@2.service", "new")]);
        let statuses = [
            status("web@1.service", "new", 1),
            status("web@2.service", "old", 6),
        ];
        assert_eq!(by_service(&statuses[1..], &versions), BTreeMap::new());
        let failed = &by_service(&statuses, &versions)["web@.service"];
        assert_eq!(failed.current.to_string(), "1 of 10 (10.0%)");
    }
}
