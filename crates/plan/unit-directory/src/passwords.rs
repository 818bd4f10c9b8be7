//! Warns of clients that a new password may lock out until their turn.
//!
//! For example, `web.service` has `After=db.service`, and both use a credential that changes. The
//! deployment restarts `db` first, and `web` keeps the old password until its own restart.

use std::collections::BTreeSet;

use api_types::warning::{Warning, WarningKind};
use deployment_plan::Plan;
use model::credentials::used_credentials;
use model::deployment::{Action, CredentialAction};
use model::graph::reachable;
use model::requirements::UpdatePolicy;
use model::{Kind, Rollout, UnitSpec};
use unitfile::UnitName;

/// Returns a warning for each such client without `LogsInTo=`. A service counts as its server if it
/// starts earlier, also restarts with a changed credential, and is not an instance.
pub(crate) fn locked_out_clients(plan: &Plan) -> Vec<Warning> {
    let content = &plan.content;
    let changed = content
        .credentials
        .iter()
        .filter(|credential| credential.action == CredentialAction::Set);
    let changed = BTreeSet::from_iter(changed.map(|credential| credential.name.as_str()));
    let file_of = |name: &UnitName| plan.files.get(&content.unit(name.as_str())?.hash);
    let restarted = content
        .units
        .iter()
        .filter(|unit| unit.action == Action::Restart);
    let users = BTreeSet::from_iter(restarted.map(|unit| &unit.name).filter(|name| {
        file_of(name).is_some_and(|file| {
            !Kind::of(name, file).is_job()
                && used_credentials(file)
                    .iter()
                    .any(|credential| changed.contains(credential.name.as_str()))
        })
    }));
    let warnings = users.iter().filter_map(|&client| {
        if !UpdatePolicy::servers(client, file_of(client)?).is_empty() {
            return None;
        }
        let earlier = reachable([client], |name| {
            let after = file_of(name).into_iter().flat_map(|file| UnitSpec::new(name, file).after);
            after.filter_map(|earlier| Some(&content.unit(earlier.as_str())?.name))
        });
        let server = earlier.intersection(&users).find(|unit| **unit != client && unit.instance().is_none())?;
        Some(WarningKind::NewPassword.says(format!(
            "{} keeps its old credentials for a while after {server} has new ones; if it cannot log in with those, add LogsInTo={server} to its [X-Fleet] section",
            Rollout::service(client)
        )))
    });
    Vec::from_iter(BTreeSet::from_iter(warnings))
}
