//! Sends an order to the server and waits for its units. Shared by `restart`, `reload` and `stop`.
//!
//! An order is a request to restart, reload or stop a unit, which its machine carries out once.

mod fleet_1_0;

use std::collections::HashSet;

use anyhow::Context;
use api_types::v2::UnitStatus;
use client::Client;
use model::{DesiredState, Order, Verb};
use terminal::output;

use crate::activated::is_activated;
use crate::args::Blocking;
use crate::wait::{Goal, Wait};

/// Has the cluster restart, reload or stop units, and waits for them. Returns the names of the units
/// that failed; the failures have been reported.
///
/// # Errors
/// If the server cannot be reached.
pub(crate) async fn give_order(
    client: &Client,
    verb: Verb,
    names: Vec<String>,
    blocking: &Blocking,
) -> anyhow::Result<HashSet<String>> {
    let mut failed = HashSet::new();
    if names.is_empty() {
        return Ok(failed);
    }
    let context = || format!("Unable to {verb} units");
    let opened = client.watch_units(names).await;
    let (statuses, mut watch) = opened.with_context(context)?;
    let names = statuses.iter().map(|status| status.name.clone()).collect();
    let response = match client.order(verb, names).await {
        Err(error) if error.is_unsupported() && verb != Verb::Reload => {
            return fleet_1_0::carry_out(client, verb, &statuses, blocking).await;
        }
        response => response.with_context(context)?,
    };
    let goal = match verb {
        Verb::Restart => Goal::Started,
        Verb::Reload => Goal::Reloaded,
        Verb::Stop => Goal::Stopped,
    };
    let serial = response.serial;
    // the wait follows the rollouts in the results; the loop adds the units without a rollout
    let mut wait = Wait::new(goal, blocking.block_attempts, &response.results);
    for (before, result) in statuses.iter().zip(&response.results) {
        let name = &before.name;
        let kind = if before.global { "global unit" } else { "unit" };
        if client.put_error(result).is_some() {
            output::eprint(&format!("Unable to {verb} unit {name}: {}", result.message));
            failed.insert(name.clone());
        } else if blocking.no_block || (before.global && verb == Verb::Stop) {
            output::print(&format!("Triggered {kind} {name} {verb}"));
        } else if verb == Verb::Restart && result.rollout.is_empty() && is_stopped(before) {
            output::eprint(&format!("INFO: Unit({name}) already loaded, starting."));
            let (hash, settle_time, start_again) = (None, None, false);
            wait.add(before, hash, settle_time, start_again);
        } else if result.rollout.is_empty() {
            wait.add_ordered(before, Order { verb, serial });
        }
    }
    if !blocking.no_block {
        let not_reached = wait.run(client, &mut watch).await;
        failed.extend(not_reached.context("Error waiting for units")?);
    }
    Ok(failed)
}

fn is_stopped(status: &UnitStatus) -> bool {
    status.desired_state == DesiredState::Loaded && !is_activated(status)
}
