//! Error messages for units that did not reach their goal. Most texts are those of fleet 1.0.

use std::collections::BTreeMap;
use std::fmt::Display;

use client::Client;
use outcome::{FailureCause, Goal};
use terminal::{format, output};

use super::name;

/// A unit that did not reach its goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The unit.
    pub(crate) unit: String,
    /// Why it did not reach its goal.
    pub(crate) cause: FailureCause,
}

/// Prints a line for each failure. Units that are pending for the same reason share a line.
pub(crate) fn report(client: &Client, goal: Goal, failures: &[Failure]) {
    let mut pending: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for Failure { unit, cause } in failures {
        match cause {
            FailureCause::Failed(problem) => {
                output::eprint(&failed(client, goal, unit, &problem.describe(name)))
            }
            FailureCause::Superseded(change) => output::eprint(&format!(
                "Stopped waiting for {unit}: {}",
                change.describe(name)
            )),
            FailureCause::TimedOut(state) => {
                output::eprint(&timed_out(goal, unit, &state.describe(name)))
            }
            FailureCause::Pending(reason) => {
                pending.entry(reason.describe(name)).or_default().push(unit)
            }
        }
    }
    for (reason, units) in pending {
        output::eprint(&still_pending(goal, &units, &reason));
    }
}

/// The message for a request that the server refused. `has_file`: the request had a unit file.
pub(crate) fn request_refused(
    goal: Goal,
    unit: &str,
    has_file: bool,
    error: &dyn Display,
) -> String {
    if has_file {
        let submit_prefix = Goal::Submitted.error_prefix();
        return format!("{submit_prefix}: failed creating unit {unit}: {error}");
    }
    let prefix = goal.error_prefix();
    if goal.is_shutdown() {
        format!("{prefix} [{unit}]. err: {error}")
    } else {
        format!("{prefix}: {error}")
    }
}

fn failed(client: &Client, goal: Goal, unit: &str, problem: &str) -> String {
    match goal {
        Goal::Started if client.keeps_fleet_messages() => {
            format!("Error waiting for units: Failed to find an active unit {unit}: {problem}")
        }
        _ => format!("Unable to {} unit {unit}: {problem}", goal.command()),
    }
}

fn timed_out(goal: Goal, unit: &str, state: &str) -> String {
    let timeout = format!(
        "timed out waiting for unit {unit} to report state {}: {state}",
        goal.desired_state()
    );
    if goal.is_shutdown() {
        format!("{} [{unit}]. err: {timeout}", goal.error_prefix())
    } else {
        format!("Error waiting for unit states, exit status: {timeout}")
    }
}

fn still_pending(goal: Goal, units: &[&str], reason: &str) -> String {
    let command = goal.command();
    let names = format::names(units);
    let (subject, argument) = match units {
        [unit] => ("it", *unit),
        _ => ("they", "UNIT..."),
    };
    format!(
        "Unable to {command} {names}: {reason}; {subject} will {command} once this is resolved; \
         to cancel, run \"fleetctl unload {argument}\""
    )
}
