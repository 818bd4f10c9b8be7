//! `fleetctl stop UNIT...` and `fleetctl unload UNIT...`: stop units, and take them off their
//! machines.

use std::process::ExitCode;

use api_types::v2::UnitStatus;
use clap::Args;
use client::{Client, ClientError, UnitWatch};
use model::{DesiredState, Verb};
use terminal::output;
use unitfile::UnitName;

use super::{exit_code, is_scheduled, no_units, suggest_instances, units_to_end};
use crate::activated::is_activated;
use crate::args::Blocking;
use crate::namespace::GivenName;
use crate::orders::give_order;
use crate::orphans;
use crate::unit_argument::{PodMembers, UnitArgument, wider, with_members};
use crate::unit_changes::{UnitChange, apply_changes, has_copies_to_unload};
use crate::wait::Goal;

/// Stop units; they stay scheduled
#[derive(Debug, Args)]
#[command(after_help = STOP_HELP)]
pub(crate) struct Stop {
    #[command(flatten)]
    pub(super) options: Selection,
}

/// Stop and unschedule units; the cluster keeps their unit files
#[derive(Debug, Args)]
#[command(after_help = UNLOAD_HELP)]
pub(crate) struct Unload {
    #[command(flatten)]
    pub(super) options: Selection,
}

/// Options of `stop` and `unload`.
#[derive(Debug, Args)]
pub(crate) struct Selection {
    #[command(flatten)]
    options: Options,
    /// Select all units of a set, including its timers
    #[arg(long, value_name = "NAME", conflicts_with = "units")]
    set: Option<GivenName>,
}

/// Options of `stop`, `unload` and `destroy`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Unit names or patterns, such as 'web@*'
    pub(super) units: Vec<String>,
    /// How long to wait.
    #[command(flatten)]
    pub(super) blocking: Blocking,
}

const STOP_HELP: &str = "\
Examples:
  fleetctl stop hello.service
  fleetctl stop --set shop                     \"fleetctl start --set shop\" starts it again";

const UNLOAD_HELP: &str = "\
Example:
  fleetctl unload hello.service";

pub(crate) async fn run(
    client: &Client,
    goal: Goal,
    Selection { options, set }: &Selection,
) -> anyhow::Result<ExitCode> {
    let texts = match set {
        Some(set) => units_of_set(client, set, goal).await?,
        None => options.units.clone(),
    };
    if texts.is_empty() {
        return Ok(no_units());
    }
    let arguments = units_to_end(
        client,
        goal.command(),
        &texts,
        &options.blocking,
        is_scheduled,
    )
    .await?;
    let arguments = with_members(client, arguments, PodMembers::All).await?;
    let Some((units, watch)) = existing_units(client, &arguments).await? else {
        output::eprint("Units not found in registry");
        // fail if a machine still has one of the units although the registry has lost it
        let orphans = orphans::find(client, |name| {
            arguments.iter().any(|argument| argument.name == name)
        })
        .await;
        orphans.iter().for_each(|orphan| output::eprint(orphan));
        return Ok(exit_code(orphans.is_none()));
    };
    let any_refused = goal == Goal::Stopped && report_unstoppable(&units);
    if goal == Goal::Unloaded && !units.iter().any(is_instance) {
        for unit in &units {
            suggest_instances("unload", &unit.name);
        }
    }
    let (activated, others): (Vec<UnitStatus>, _) = units
        .into_iter()
        .partition(|unit| goal == Goal::Stopped && runs_while_loaded(unit));
    let changes = Vec::from_iter(others.into_iter().filter_map(|unit| change(goal, unit)));
    // A service that its socket has activated is `loaded` already, so only an order stops it. Give
    // the orders last, or a socket among the arguments could start the service again.
    let mut failed = apply_changes(client, goal, &changes, &options.blocking, watch).await?;
    let names = activated.iter().map(|unit| unit.name.clone()).collect();
    failed.extend(give_order(client, Verb::Stop, names, &options.blocking).await?);
    let done: Vec<&str> = changes
        .iter()
        .map(|change| &change.before)
        .chain(&activated)
        .filter(|unit| !unit.global && !failed.contains(&unit.name))
        .map(|unit| unit.name.as_str())
        .collect();
    print_success(goal, &done, failed.is_empty());
    Ok(exit_code(failed.is_empty() && !any_refused))
}

/// The scheduled units of a set. A stop leaves out the jobs that have ended, so that the next start of
/// the set does not run them again.
async fn units_of_set(client: &Client, set: &GivenName, goal: Goal) -> anyhow::Result<Vec<String>> {
    let (_, target) = wider::find_set(client, set).await?;
    let units = target.copies().filter(|unit| {
        let has_ended = unit.kind.is_job() && !unit.is_running;
        unit.desired != DesiredState::Inactive && !(goal == Goal::Stopped && has_ended)
    });
    Ok(units.map(|unit| unit.name.to_string()).collect())
}

/// Whether a unit runs although its desired state is only `loaded`, for example because a socket
/// has activated it. For a global unit, one machine is enough.
fn runs_while_loaded(unit: &UnitStatus) -> bool {
    let is_loaded = unit.desired_state == DesiredState::Loaded;
    let mut states = unit.states.iter();
    let is_up_anywhere = states.any(|state| state.active_state().is_up());
    is_activated(unit) || (unit.global && is_loaded && is_up_anywhere)
}

/// The status of the units that the cluster has, and a watch on them. `None` if it has none.
async fn existing_units(
    client: &Client,
    arguments: &[UnitArgument],
) -> Result<Option<(Vec<UnitStatus>, UnitWatch)>, ClientError> {
    let names: Vec<String> = arguments
        .iter()
        .filter(|argument| argument.has_valid_name())
        .map(|argument| argument.name.clone())
        .collect();
    if names.is_empty() {
        return Ok(None);
    }
    let (mut statuses, watch) = client.watch_units(names).await?;
    statuses.retain(|status| status.exists);
    Ok((!statuses.is_empty()).then_some((statuses, watch)))
}

/// Reports units that cannot be stopped because they are not loaded, or are jobs that finish a run on
/// their previous machine. Returns whether there are any.
fn report_unstoppable(units: &[UnitStatus]) -> bool {
    let mut any = false;
    for unit in units {
        let name = &unit.name;
        if unit.desired_state == DesiredState::Loaded
            && let Some(state) = outcome::on_previous_machine(unit)
        {
            let state = state.describe(crate::wait::name);
            output::eprint(&format!(
                "Unable to stop unit {name}: {state}; \"fleetctl unload {name}\" stops it there"
            ));
            any = true;
        } else if unit.desired_state == DesiredState::Inactive && !unit.global {
            output::eprint(&format!("Unable to stop unit {name} in state inactive"));
            suggest_instances("stop", name);
            any = true;
        }
    }
    any
}

fn is_instance(unit: &UnitStatus) -> bool {
    UnitName::parse(&unit.name).is_ok_and(|name| name.template().is_some())
}

/// The change that a unit needs. `None` if it has reached the goal.
fn change(goal: Goal, status: UnitStatus) -> Option<UnitChange> {
    // stopping an inactive unit would load it
    if goal == Goal::Stopped && status.desired_state == DesiredState::Inactive {
        return None;
    }

    let is_reached = goal.is_state_of(&status) && !has_copies_to_unload(goal, &status);
    (!is_reached).then(|| UnitChange::set_state(status))
}

fn print_success(goal: Goal, units: &[&str], all_succeeded: bool) {
    let done = match goal {
        Goal::Stopped => "stopped",
        _ => "unloaded",
    };
    if all_succeeded || !units.is_empty() {
        output::eprint(&format!("Successfully {done} units [{}].", units.join(" ")));
    }
}
