//! Prints the plan of a deployment, and waits for its outcome.
//!
//! | file | content |
//! |---|---|
//! | `table` | the plan as the operator sees it |
//! | `data_steps` | the backups and restores before the services change |
//! | `failed_checks` | warns of services that fail some of their health checks |
//! | `git` | the commit of a directory |

mod data_steps;
mod failed_checks;
mod git;
mod table;

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{Deployment, Plan};
use client::Client;
use model::Phase;
use model::deployment::{CredentialAction, DataTask};
use model::text::shell_word;
use terminal::format::MachineAddresses;
use terminal::{output, warnings};

use crate::args::Blocking;
use crate::{overrides, wait};

pub(crate) use git::commit;

/// The exit code of a dry run that found changes.
const WOULD_CHANGE: u8 = 2;

/// Prints the plan of a dry run, and returns its exit code.
///
/// # Errors
/// If a request fails.
pub(crate) async fn report_dry_run(client: &Client, plan: &Plan) -> anyhow::Result<ExitCode> {
    print_plan(client, plan).await?;
    warnings::apply_cluster_policy(client).await;
    let deployment = &plan.deployment;
    for name in credentials(deployment, CredentialAction::Set) {
        output::print(&format!("Credential {name} would be set"));
    }
    for name in credentials(deployment, CredentialAction::Delete) {
        output::print(&format!("Credential {name} would be deleted"));
    }
    for step in deployment.steps.iter().filter(|_| !deployment.has_ended()) {
        if let DataTask::Restore(backup) = &step.task {
            output::print(&format!(
                "Unit {} would be restored from {}",
                backup.unit,
                backup.describe()
            ));
        }
    }
    if plan.joined {
        output::eprint(&format!("{} is making these changes", title(deployment)));
    }
    Ok(ExitCode::from(if plan.changes { WOULD_CHANGE } else { 0 }))
}

/// Prints the plan of a recorded deployment, and waits for it. Returns whether it has succeeded.
///
/// # Errors
/// If the server cannot be reached.
pub(crate) async fn follow(
    client: &Client,
    plan: &Plan,
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    let deployment = &plan.deployment;
    let title = title(deployment);
    print_plan(client, plan)
        .await
        .with_context(|| continuation(deployment))?;
    let data_steps = async || {
        data_steps::follow(client, deployment)
            .await
            .with_context(|| continuation(deployment))
    };
    if blocking.no_block {
        if !deployment.has_ended() {
            // wait for backups even with `--no-block`, so that the exit code reports their failure
            let needs_backup = deployment
                .steps
                .iter()
                .any(|step| matches!(step.task, DataTask::BackUp(_)));
            if needs_backup && !data_steps().await? {
                return Ok(false);
            }
            wait::until_deployment_begins(client, deployment).await;
        }
        output::print(&title);
        return Ok(true);
    }
    if deployment.has_ended() {
        return Ok(true);
    }
    output::eprint(&if plan.joined {
        format!("{title} is making these changes already; waiting for it")
    } else {
        format!("{title} started")
    });
    let succeeded = data_steps().await? && await_outcome(client, deployment, blocking).await?;
    // warn of units that run with smaller sizes than their files ask for
    output::eprint(&String::from_iter(
        plan.shortfalls.iter().map(warnings::line),
    ));
    Ok(succeeded)
}

/// Waits until a deployment has ended or is paused. Returns whether nothing has failed.
///
/// # Errors
/// If the server cannot be reached.
pub(crate) async fn await_outcome(
    client: &Client,
    deployment: &Deployment,
    blocking: &Blocking,
) -> anyhow::Result<bool> {
    let (title, continues) = (title(deployment), || continuation(deployment));
    let waited = wait::until_deployment_ends(client, deployment, blocking.block_attempts).await;
    let Some(state) = waited.inspect_err(|_| output::eprint(&continues()))? else {
        output::eprint(&format!("Stopped waiting: {}", continues()));
        return Ok(false);
    };
    if state == Phase::Paused {
        failed_checks::warn(client, deployment).await;
        let set = shell_word(&deployment.set);
        output::eprint(&format!(
            "{title} paused; continue with \"fleetctl promote {set}\", or go back with \"fleetctl undo --set {set}\""
        ));
        return Ok(true);
    }
    let succeeded = state == Phase::Succeeded;
    report_credentials(client, deployment, succeeded).await;
    output::eprint(&match state.known() {
        Some(Phase::Replaced) => format!("{title} was replaced by a later one"),
        Some(Phase::Cancelled) => format!("{title} was cancelled: the store has lost records"),
        _ => format!("{title} {state}"),
    });
    failed_checks::warn(client, deployment).await;
    warn_of_overrides(client, deployment).await;
    Ok(succeeded)
}

/// The message that a deployment continues although fleetctl no longer waits for it.
fn continuation(deployment: &Deployment) -> String {
    let (title, set) = (title(deployment), shell_word(&deployment.set));
    format!("{title} continues; \"fleetctl history --set {set}\" shows its outcome")
}

/// Names a deployment at the beginning of a sentence.
pub(crate) fn title(deployment: &Deployment) -> String {
    format!("Deployment {} of set {}", deployment.number, deployment.set)
}

pub(crate) async fn print_plan(client: &Client, plan: &Plan) -> anyhow::Result<()> {
    let deployment = &plan.deployment;
    plan.warnings.iter().for_each(warnings::warn);
    if !deployment.units.is_empty() {
        let machines = client.machines().await;
        let machines = machines.context("Error retrieving list of machines")?;
        let machines = MachineAddresses::new(machines);
        output::print(&table::format_units(deployment, &machines));
    }
    let summary = table::summarize(deployment);
    output::eprint(&format!("Set {}: {summary}", deployment.set));
    output::eprint(&table::format_order(deployment));
    Ok(())
}

/// The names of the credentials that a deployment sets, or deletes.
pub(crate) fn credentials(deployment: &Deployment, action: CredentialAction) -> Vec<String> {
    let selected = deployment.credentials.iter();
    let selected = selected.filter(|credential| credential.action == action);
    selected.map(|credential| credential.name.clone()).collect()
}

/// Says what has become of the credentials of a deployment that has ended.
async fn report_credentials(client: &Client, deployment: &Deployment, succeeded: bool) {
    let changed = deployment.credentials.iter();
    let mut changed = changed
        .filter(|credential| credential.action != CredentialAction::Unchanged)
        .peekable();
    if changed.peek().is_none() {
        return;
    }
    // the outcome does not depend on this report
    let Ok(latest) = client.credentials().await else {
        return;
    };
    for credential in changed {
        let name = &credential.name;
        let found = latest.binary_search_by(|stored| stored.name.cmp(name)).ok();
        let is_set = credential.action == CredentialAction::Set;
        match found.map(|index| &latest[index]) {
            Some(latest) if is_set && latest.version == credential.version => {
                output::print(&format!("Credential {name} set"));
            }
            _ if is_set => output::eprint(&format!("Credential {name} was not set")),
            None => output::print(&format!("Credential {name} deleted")),
            Some(latest) if succeeded => output::eprint(&format!(
                "Credential {name} stays: it is used by {}",
                latest.units.join(", ")
            )),
            Some(_) => {}
        }
    }
}

pub(crate) async fn warn_of_overrides(client: &Client, deployment: &Deployment) {
    let changed = deployment.units.iter().map(|unit| unit.name.as_str());
    overrides::warn(client, &changed.collect()).await;
}
