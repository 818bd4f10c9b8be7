//! Stops and restarts units through a server of fleet 1.0, which knows no [orders](super).
//! A restart sets the desired state to `loaded`, waits, and sets it to `launched`.
//!
//! The client of fleet 1.0 does not wait until a unit has stopped, so that its restart often
//! does nothing.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, bail};
use api_types::v2::UnitStatus;
use api_types::warning::WarningKind;
use client::{Client, UnitWatch};
use model::{DesiredState, Verb};
use terminal::{output, warnings};
use tokio::time::{Instant, timeout_at};

use crate::activated::is_activated;
use crate::args::Blocking;
use crate::unit_changes::{UnitChange, apply_changes, send_changes};
use crate::wait::Goal;

/// How long `wait_until` waits: for a global unit to stop on all machines, or for a running unit to
/// be reported as launched. It exceeds the 90 s after which systemd kills a stopping unit.
const LIMIT: Duration = Duration::from_secs(120);

/// Restarts or stops units. The first failure ends a restart. Returns the names of the units that
/// failed; the failures have been reported.
pub(super) async fn carry_out(
    client: &Client,
    verb: Verb,
    units: &[UnitStatus],
    blocking: &Blocking,
) -> anyhow::Result<HashSet<String>> {
    if verb == Verb::Restart && units.len() > 1 {
        warnings::warn(&WarningKind::EarlierRelease.says(
            "with a server of fleet 1.0, a restart does not wait for \
             UpdateSettleSec=, and an interruption leaves a unit stopped",
        ));
    }
    let mut failed = HashSet::new();
    for unit in units {
        let name = &unit.name;
        if is_activated(unit) {
            // The unit runs although it is only `loaded`. Launch it first, which keeps it running,
            // so that the return to `loaded` stops it.
            if launch(client, unit.clone()).await? {
                wait_until(client, name, |status, _| {
                    status.current_state == DesiredState::Launched
                })
                .await?;
            }
        }
        if verb == Verb::Restart && !restart(client, blocking, unit).await? {
            return Ok([name.clone()].into());
        }
        if verb == Verb::Stop && !bring_to(client, blocking, name, Goal::Stopped).await? {
            failed.insert(name.clone());
        }
    }
    Ok(failed)
}

/// Restarts a unit. Returns `false` if that failed; the failure has been reported.
async fn restart(client: &Client, blocking: &Blocking, unit: &UnitStatus) -> anyhow::Result<bool> {
    let name = &unit.name;
    if unit.desired_state == DesiredState::Loaded && !is_activated(unit) {
        output::eprint(&format!("INFO: Unit({name}) already loaded, starting."));
        return bring_to(client, blocking, name, Goal::Started).await;
    }
    // wait for the stop even with `--no-block`, or the start could cancel it before it happens
    let waiting = Blocking {
        no_block: false,
        ..*blocking
    };
    if !bring_to(client, &waiting, name, Goal::Stopped).await? {
        // take the stop back, or the machine would carry it out later and leave the unit down
        let (status, _) = watch(client, name).await?;
        if status.desired_state == DesiredState::Loaded {
            launch(client, status).await?;
        }
        return Ok(false);
    }
    if unit.global {
        wait_until(client, name, is_down).await?;
    }
    let restarted = bring_to(client, blocking, name, Goal::Started).await?;
    if restarted {
        output::eprint(&format!("INFO: Unit({name}) was restarted."));
    }
    Ok(restarted)
}

/// Sets the desired state of a unit and waits for it.
async fn bring_to(
    client: &Client,
    blocking: &Blocking,
    name: &str,
    goal: Goal,
) -> anyhow::Result<bool> {
    let opened = watch(client, name).await;
    let (before, watch) =
        opened.with_context(|| format!("Error setting target state for unit {name}"))?;
    let changes = [UnitChange::awaited(before)];
    let failed = apply_changes(client, goal, &changes, blocking, watch).await?;
    Ok(failed.is_empty())
}

/// Launches a unit without a wait. Returns whether the cluster has accepted that.
async fn launch(client: &Client, status: UnitStatus) -> anyhow::Result<bool> {
    let sent = send_changes(client, Goal::Started, &[UnitChange::set_state(status)]).await?;
    Ok(sent.refused.is_empty())
}

/// Opens a watch on a unit. Returns it with the current status.
async fn watch(client: &Client, name: &str) -> anyhow::Result<(UnitStatus, UnitWatch)> {
    let (mut statuses, watch) = client.watch_units(vec![name.to_owned()]).await?;
    match statuses.pop() {
        Some(status) if status.exists => Ok((status, watch)),
        _ => bail!("unable to find unit {name}"),
    }
}

async fn wait_until(
    client: &Client,
    name: &str,
    is_done: fn(&UnitStatus, &UnitWatch) -> bool,
) -> anyhow::Result<()> {
    let (mut status, mut watch) = watch(client, name).await?;
    let deadline = Instant::now() + LIMIT;
    while !is_done(&status, &watch) {
        let next = timeout_at(deadline, watch.next()).await.ok();
        status = next.with_context(|| format!("A machine of {name} does not respond"))??;
    }
    Ok(())
}

/// Whether a global unit has stopped on all machines. A polled watch uses API v1, which reports
/// only the states of systemd, so these count as well.
fn is_down(status: &UnitStatus, watch: &UnitWatch) -> bool {
    let mut states = status.states.iter();
    !states.any(|state| state.awaits_stop() || watch.is_polled() && state.active_state().is_up())
}
