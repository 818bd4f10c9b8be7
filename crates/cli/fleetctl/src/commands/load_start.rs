//! `fleetctl load UNIT...` and `fleetctl start UNIT...`: schedule units, and start them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;

use crate::namespace::GivenName;
use crate::unit_argument::{UnitArgument, service_of, wider};
use anyhow::{Context, ensure};
use api_types::v2::{MachineUnitState, UnitStatus};
use application::Target;
use clap::Args;
use client::Client;
use model::DesiredState;
use model::{ActiveState, Activity};
use terminal::output;

use super::{exit_code, no_units, units_to_change};
use crate::args::{Blocking, FileOptions};
use crate::resolve::{FileAction, ResolvedUnit, resolve_or_widen};
use crate::unit_argument::is_template;
use crate::unit_argument::{PodMembers, with_members, with_needed};
use crate::unit_changes::{UnitChange, apply_changes};
use crate::wait::{self, Goal};

/// Schedule units without starting them
#[derive(Debug, Args)]
#[command(after_help = LOAD_HELP)]
pub(crate) struct Load {
    #[command(flatten)]
    pub(super) options: Options,
}

/// Schedule and start units
#[derive(Debug, Args)]
#[command(after_help = START_HELP)]
pub(crate) struct Start {
    #[command(flatten)]
    pub(super) options: Options,
}

/// Options of `load` and `start`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Unit names, paths of unit files, or patterns for units of the cluster
    units: Vec<String>,
    /// Select the units that the last successful deployment of a set has started
    #[arg(long, value_name = "NAME", conflicts_with_all = ["units", "replace"])]
    set: Option<GivenName>,
    /// How to treat unit files.
    #[command(flatten)]
    files: FileOptions,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const LOAD_HELP: &str = "\
Example:
  fleetctl load hello.service";

const START_HELP: &str = "\
Submits units that the cluster does not have, and waits until systemd has started them. The command
fails if a unit fails within 100 ms, or if no machine can run it. With --block-attempts=N it waits
for at most 2*N seconds. As in fleet 1.0, it does not wait for the first start of a global unit;
\"fleetctl apply\" does.

With --replace, several running units are updated one after the other. If one fails with its new
unit file, all of them get the previous one back, and the command fails. See UpdateParallelism= and
UpdateSettleSec= in the documentation of unit options.

Examples:
  fleetctl start hello.service
  fleetctl start --replace hello.service       replace the unit file with ./hello.service
  fleetctl start --no-block units/*.service";

pub(crate) async fn run(
    client: &Client,
    goal: Goal,
    options: &Options,
) -> anyhow::Result<ExitCode> {
    let texts = match &options.set {
        Some(set) => units_of(client, &wider::find_set(client, set).await?.1).await?,
        None if options.units.is_empty() => return Ok(no_units()),
        None => options.units.clone(),
    };
    let arguments = units_to_change(client, &texts, &options.blocking, |unit| {
        !is_template(&unit.name)
    })
    .await?;
    let arguments = with_needed(client, arguments).await;
    let arguments = with_members(client, arguments, PodMembers::StartingWithPod).await?;
    let replace_up_to = options.files.replace.then_some(goal.desired_state());
    let select = async |argument: &UnitArgument, target: &Target| {
        // a directory is meant to be applied, and `load` would stop a unit that runs
        if Path::new(&argument.text).is_dir() || options.files.replace || goal != Goal::Started {
            return Ok(Vec::new());
        }
        units_of(client, target).await
    };
    let (units, watch) = resolve_or_widen(client, arguments, replace_up_to, select)
        .await?
        .context(Goal::Submitted.error_prefix())?;
    refuse_templates(&units).context(goal.error_prefix())?;
    let changes: Vec<UnitChange> = units
        .into_iter()
        .filter_map(|unit| change(unit, goal))
        .collect();
    let failed = apply_changes(client, goal, &changes, &options.blocking, watch).await?;
    Ok(exit_code(failed.is_empty()))
}

/// The units that start a target. Those of a set leave out the jobs that have run.
async fn units_of(client: &Client, target: &Target) -> anyhow::Result<Vec<String>> {
    let mut units = Vec::from_iter(target.copies());
    if let Some(set) = target.set() {
        let (_, success) = client.last_deployments(set).await?;
        let success = success.with_context(|| {
            format!("No deployment of set {set} has succeeded; run \"fleetctl apply\"")
        })?;
        let launched = success
            .units
            .iter()
            .filter(|it| it.desired_state == DesiredState::Launched);
        // by service, because the number of instances may have changed since
        let services = BTreeSet::from_iter(launched.map(|unit| service_of(&unit.name)));
        units.retain(|unit| {
            let is_done = unit.kind.is_job() && unit.desired == DesiredState::Launched;
            services.contains(unit.service.as_str()) && !is_done
        });
        ensure!(
            !services.is_empty(),
            "The deployments of set {set} have started no unit; name the units, or run \"fleetctl apply\""
        );
    }
    Ok(units.iter().map(|unit| unit.name.to_string()).collect())
}

fn refuse_templates(units: &[ResolvedUnit]) -> anyhow::Result<()> {
    for ResolvedUnit { name, .. } in units {
        ensure!(!name.is_template(), "cannot activate template \"{name}\"");
    }
    Ok(())
}

/// The change that a unit needs. `None` if it has reached the goal.
fn change(unit: ResolvedUnit, goal: Goal) -> Option<UnitChange> {
    if unit.file != FileAction::Keep {
        return UnitChange::submit(unit);
    }
    // machines that have skipped the unit, or on which it has failed, get another attempt
    if goal == Goal::Started && (unit.status.skipped || unit.status.waits_for_machine()) {
        return Some(UnitChange::start_again(unit.status));
    }
    if goal.is_state_of(&unit.status) {
        if goal == Goal::Started && is_down(&unit.status) {
            return Some(UnitChange::start_again(unit.status));
        }
        if goal == Goal::Started && unit.status.states.iter().any(awaits_result) {
            return Some(UnitChange::awaited(unit.status));
        }
        mention_finished(&unit.status);
        return None;
    }
    Some(UnitChange::set_state(unit.status))
}

/// Whether the launched unit needs another start on some machine. A finished job needs none.
fn is_down(status: &UnitStatus) -> bool {
    let mut activities = status.states.iter().map(MachineUnitState::activity);
    activities.any(Activity::needs_start)
}

/// Whether systemd lists the unit as failed, while the result of its start is still to come.
fn awaits_result(state: &MachineUnitState) -> bool {
    state.starting && state.active_state() == ActiveState::Failed
}

/// Mentions that a job has finished. fleet 1.0 prints nothing for a launched unit.
fn mention_finished(status: &UnitStatus) {
    let mut states = status.states.iter();
    let is_finished = |state: &MachineUnitState| state.activity() == Activity::Finished;
    if states.any(is_finished) {
        let (name, details) = (
            &status.name,
            outcome::Reason::state(status).describe(wait::name),
        );
        output::eprint(&format!(
            "Unit {name} has finished: {details}; start it again with \"fleetctl restart {name}\""
        ));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use model::DesiredState;

    use super::*;

    #[test]
    fn a_unit_that_is_listed_as_failed_never_counts_as_started() {
        let change_of = |active: &str, starting: bool| {
            let state = MachineUnitState {
                active: active.to_owned(),
                current_state: DesiredState::Launched.into(),
                starting,
                ..MachineUnitState::default()
            };
            let unit = ResolvedUnit {
                name: "a.service".parse().unwrap(),
                status: UnitStatus {
                    desired_state: DesiredState::Launched.into(),
                    global: true,
                    states: vec![state],
                    ..UnitStatus::default()
                },
                file: FileAction::Keep,
            };
            change(unit, Goal::Started)
                .map(|change| (change.start_again, change.settle_time.is_some()))
        };
        assert_eq!(change_of("active", false), None);
        assert_eq!(change_of("failed", false), Some((true, true)));
        assert_eq!(change_of("failed", true), Some((false, true)));
    }
}
