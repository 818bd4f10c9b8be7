//! Warns of clients that a new password may lock out until their turn.

use std::collections::BTreeSet;

use api_types::warning::{Warning, WarningKind};
use deployment_plan::Plan;
use model::credentials::used_credentials;
use model::deployment::{Action, CredentialAction};
use model::graph::reachable;
use model::requirements::UpdatePolicy;
use model::{Kind, Rollout, UnitSpec};
use unitfile::UnitName;

/// Names the services without `LogsInTo=` that restart for a new value after a single service does.
pub(crate) fn locked_out_clients(plan: &Plan) -> Vec<Warning> {
    let content = &plan.content;
    let changed = content
        .credentials
        .iter()
        .filter(|it| it.action == CredentialAction::Set);
    let changed = BTreeSet::from_iter(changed.map(|it| it.name.as_str()));
    let file_of = |name: &UnitName| plan.files.get(&content.unit(name.as_str())?.hash);
    let restarted = content
        .units
        .iter()
        .filter(|it| it.action == Action::Restart);
    let users = BTreeSet::from_iter(restarted.map(|it| &it.name).filter(|name| {
        file_of(name).is_some_and(|file| {
            !Kind::of(name, file).is_job()
                && used_credentials(file)
                    .iter()
                    .any(|it| changed.contains(it.name.as_str()))
        })
    }));
    let warnings = users.iter().filter_map(|&client| {
        UpdatePolicy::servers(client, file_of(client)?).is_empty().then_some(())?;
        let earlier = reachable([client], |name| {
            let after = file_of(name).into_iter().flat_map(|it| UnitSpec::new(name, it).after);
            after.filter_map(|it| Some(&content.unit(it.as_str())?.name))
        });
        let server = earlier.intersection(&users).find(|it| **it != client && it.instance().is_none())?;
        Some(WarningKind::NewPassword.says(format!(
            "{} keeps its old credentials for a while after {server} has new ones; if it cannot log in with those, add LogsInTo={server} to its [X-Fleet] section",
            Rollout::service(client)
        )))
    });
    Vec::from_iter(BTreeSet::from_iter(warnings))
}
