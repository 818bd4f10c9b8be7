//! Restarts units in a cluster that takes no orders yet: stops each one, and starts it again.
//!
//! fleet 1.0 does not wait until a unit has stopped, so that its restart often does nothing.

use std::time::Duration;

use anyhow::{Context, bail};
use api_types::v2::{MachineUnitState, UnitStatus};
use api_types::warning::WarningKind;
use client::{Client, ClientError, UnitWatch};
use model::DesiredState;
use terminal::{output, warnings};
use tokio::time::timeout;

use crate::activated::is_activated;
use crate::args::Blocking;
use crate::resolve::ResolvedUnit;
use crate::unit_changes::{UnitChange, apply_changes, send_changes};
use crate::wait::Goal;

/// How long a global unit may take to stop on all machines. systemd kills units after 90 s.
const GLOBAL_STOP_LIMIT: Duration = Duration::from_secs(120);

/// How long a machine may take to report a running unit as launched.
const LAUNCH_LIMIT: Duration = Duration::from_secs(60);

/// Restarts loaded and launched units. Returns `false` at the first failure, which has been reported.
pub(crate) async fn restart_all(
    client: &Client,
    blocking: &Blocking,
    units: &[ResolvedUnit],
) -> anyhow::Result<bool> {
    if units.len() > 1 {
        warnings::warn(&WarningKind::EarlierRelease.says(
            "until all machines run fleetd 1.2.0, a restart does not wait for \
             UpdateSettleSec=, and an interruption leaves a unit stopped",
        ));
    }
    for unit in units {
        if !restart(client, blocking, unit).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Restarts a unit. Returns `false` if that failed; the failure has been reported.
async fn restart(
    client: &Client,
    blocking: &Blocking,
    unit: &ResolvedUnit,
) -> anyhow::Result<bool> {
    let name = &unit.name;
    if is_activated(&unit.status) {
        launch(client, &unit.status).await?;
    } else if unit.status.desired_state == DesiredState::Loaded {
        output::eprint(&format!("INFO: Unit({name}) already loaded, starting."));
        return apply(client, blocking, unit, Goal::Started).await;
    }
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

/// Makes an activated unit a launched one, which can be stopped in a cluster that takes no orders yet.
/// The unit keeps running.
///
/// # Errors
/// If the server cannot be reached, or the machine does not report the change.
pub(crate) async fn launch(client: &Client, status: &UnitStatus) -> anyhow::Result<()> {
    let name = &status.name;
    let (_, mut watch) = client.watch_units(vec![name.clone()]).await?;
    let change = UnitChange::set_state(status.clone(), false);
    let sent = send_changes(client, Goal::Started, &[change]).await?;
    let launched = async {
        while sent.refused.is_empty() && watch.next().await?.current_state != DesiredState::Launched
        {
        }
        anyhow::Ok(())
    };
    timeout(LAUNCH_LIMIT, launched)
        .await
        .with_context(|| format!("The machine of {name} does not respond"))?
}
