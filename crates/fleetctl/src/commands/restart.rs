//! `fleetctl restart UNIT...`: stops units and starts them again, one after the other.
//!
//! fleet 1.0 does not wait until a unit has stopped, so that its restart often does nothing.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use client::{Client, ClientError, UnitWatch};
use fleet::DesiredState;
use fleet::v2::{MachineUnitState, UnitStatus};
use tokio::time::timeout;

use super::{exit_code, is_scheduled, suggest_instances, unit_arguments};
use crate::activated::{is_activated, launch};
use crate::args::Blocking;
use crate::output;
use crate::resolve::{FileAction, ResolvedUnit, resolve};
use crate::unit_argument::expand_patterns;
use crate::unit_changes::{UnitChange, apply_changes, send_changes};
use crate::wait::Goal;

/// Restart units, one after the other
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit names or patterns, such as 'web@*'
    units: Vec<String>,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
    /// Accepted for scripts; the command uses only the API.
    #[arg(long, hide = true)]
    ssh_port: Option<u16>,
}

const HELP: &str = "\
Example:
  fleetctl restart 'web@*'                     all instances of web@.service";

/// How long a global unit may take to stop on all machines. systemd kills units after 90 s.
const GLOBAL_STOP_LIMIT: Duration = Duration::from_secs(120);

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let Some(arguments) = unit_arguments(&options.units) else {
        return Ok(ExitCode::SUCCESS);
    };
    let arguments = expand_patterns(client, arguments, is_scheduled).await?;
    let (units, _) = resolve(client, &arguments, None)
        .await
        .context(Goal::Submitted.error_prefix())?;
    let (new, existing): (Vec<ResolvedUnit>, Vec<ResolvedUnit>) = units
        .into_iter()
        .partition(|unit| matches!(unit.file, FileAction::Submit(_)));
    // as in fleet 1.0, a new unit is submitted and not started
    let submissions: Vec<UnitChange> = new.into_iter().filter_map(UnitChange::submit).collect();
    let sent = send_changes(client, Goal::Submitted, &submissions).await?;
    for unit in &existing {
        if !restart(client, &options.blocking, unit).await? {
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(exit_code(sent.refused.is_empty()))
}

/// Restarts a unit. Returns `false` if that failed; the failure has been reported.
async fn restart(
    client: &Client,
    blocking: &Blocking,
    unit: &ResolvedUnit,
) -> anyhow::Result<bool> {
    let name = &unit.name;
    let mut desired_state = unit.status.desired_state.known();
    if is_activated(&unit.status) {
        launch(client, &unit.status).await?;
        desired_state = Some(DesiredState::Launched);
    }
    match desired_state {
        Some(DesiredState::Launched) => {
            if !stop(client, blocking, unit).await? {
                // its machine would stop the unit later, and leave it down
                let (status, _) = watch(client, unit).await?;
                if status.desired_state == DesiredState::Loaded {
                    let change = UnitChange::set_state(status, unit.global);
                    send_changes(client, Goal::Started, &[change]).await?;
                }
                return Ok(false);
            }
            let restarted = apply(client, blocking, unit, Goal::Started).await?;
            if restarted {
                output::eprint(&format!("INFO: Unit({name}) was restarted."));
            }
            Ok(restarted)
        }
        Some(DesiredState::Loaded) => {
            output::eprint(&format!("INFO: Unit({name}) already loaded, starting."));
            apply(client, blocking, unit, Goal::Started).await
        }
        _ => {
            output::eprint(&format!("Unable to restart unit {name} in state inactive"));
            suggest_instances("restart", name.as_str());
            Ok(true)
        }
    }
}

/// Stops a unit and waits until it has stopped, even with `--no-block`: otherwise it could not be
/// started again.
async fn stop(client: &Client, blocking: &Blocking, unit: &ResolvedUnit) -> anyhow::Result<bool> {
    let blocking = Blocking {
        no_block: false,
        ..*blocking
    };
    let stopped = apply(client, &blocking, unit, Goal::Stopped).await?;
    if stopped && unit.global {
        wait_for_global_stop(client, unit).await?;
    }
    Ok(stopped)
}

/// Sets the desired state of a unit and waits for it.
async fn apply(
    client: &Client,
    blocking: &Blocking,
    unit: &ResolvedUnit,
    goal: Goal,
) -> anyhow::Result<bool> {
    let opened = watch(client, unit).await;
    let (before, watch) =
        opened.with_context(|| format!("Error setting target state for unit {}", unit.name))?;
    let change = UnitChange::awaited(before, unit.global);
    let failed = apply_changes(client, goal, &[change], blocking, watch).await?;
    Ok(failed.is_empty())
}

/// Opens a watch on a unit. Returns it with the current status.
async fn watch(client: &Client, unit: &ResolvedUnit) -> anyhow::Result<(UnitStatus, UnitWatch)> {
    let (mut statuses, watch) = client.watch_units(vec![unit.name.to_string()]).await?;
    match statuses.pop() {
        Some(status) if status.exists => Ok((status, watch)),
        _ => bail!("unable to find unit {}", unit.name),
    }
}

/// Waits until all machines have stopped a global unit.
async fn wait_for_global_stop(client: &Client, unit: &ResolvedUnit) -> anyhow::Result<()> {
    let (status, mut watch) = watch(client, unit).await?;
    match timeout(GLOBAL_STOP_LIMIT, wait_until_down(status, &mut watch)).await {
        Ok(result) => result.context("Error waiting for units"),
        Err(_) => bail!(
            "Unit {} has not stopped on all machines within {}s",
            unit.name,
            GLOBAL_STOP_LIMIT.as_secs()
        ),
    }
}

async fn wait_until_down(first: UnitStatus, watch: &mut UnitWatch) -> Result<(), ClientError> {
    let mut status = first;
    // API v1 has only the states of systemd for a global unit
    let is_polled = watch.is_polled();
    let is_stopping =
        |state: &MachineUnitState| state.awaits_stop() || is_polled && state.active_state().is_up();
    while status.states.iter().any(is_stopping) {
        status = watch.next().await?;
    }
    Ok(())
}
