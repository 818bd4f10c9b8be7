//! Warns of services that have failed some health checks since a deployment changed them.

use std::collections::BTreeMap;

use api_types::v2::Deployment;
use client::Client;
use model::deployment::Action;
use model::failed_checks::FailedChecks;

use crate::output;
use crate::unit_argument::service_of;

/// How many statuses one request reads.
const MAX_STATUSES: usize = 10_000;

/// Prints a line for each such service. The outcome of the deployment does not depend on it.
pub(super) async fn warn(client: &Client, deployment: &Deployment) {
    let changed = deployment.units.iter();
    let changed = changed.filter(|unit| unit.action != Action::Keep);
    let names = Vec::from_iter(changed.map(|unit| unit.name.clone()));
    let mut units = BTreeMap::new();
    for batch in names.chunks(MAX_STATUSES) {
        if let Ok((statuses, _)) = client.watch_units(batch.to_vec()).await {
            units.extend(statuses.into_iter().map(|it| (it.name, it.states)));
        }
    }
    let mut services: BTreeMap<String, FailedChecks> = BTreeMap::new();
    for (name, states) in &units {
        for failed in states.iter().filter_map(|state| state.failed_checks()) {
            services.entry(service_of(name)).or_default().add(failed);
        }
    }
    for (service, failed) in services {
        output::eprint(&format!("WARNING: failed checks of {service}: {failed}"));
    }
}
