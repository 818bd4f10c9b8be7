//! `fleetctl move UNIT MACHINE`: moves a unit to another machine.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use client::{Client, UnitWatch};
use fleet::v2::UnitStatus;
use tokio::time::{sleep, timeout};

use super::handover::still_running_note;
use crate::similar_units::unit_not_found;
use crate::unit_argument::find_argument;
use crate::wait::{
    Phase, Progress, TrackedUnit, goal_after_move, phase_after_move, success_message,
};
use crate::{machines, output};

/// Move a unit to another machine, together with the units tied to it
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit name
    unit: String,
    /// Target machine: name, ID prefix or address
    machine: String,
    /// Return immediately
    #[arg(long)]
    no_block: bool,
}

const HELP: &str = "\
The machine must meet the unit's requirements. Units that follow this one with MachineOf= move, too.

Example:
  fleetctl move db.service 113f16a7";

/// How long the leader may take to reassign the unit.
const REASSIGNMENT_LIMIT: Duration = Duration::from_secs(15);
/// How often progress is reported.
const TICK: Duration = Duration::from_millis(500);

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let unit = find_argument(client, &options.unit).await.name;
    let machine = machines::find_live(client, &options.machine)
        .await
        .context("Unable to move")?;
    if options.no_block {
        request_move(client, &unit, &machine.id).await?;
        output::print(&format!("Triggered unit {unit} move"));
    } else {
        let moved = move_and_wait(client, &unit, &machine.id).await?;
        let message = success_message(&moved);
        if matches!(phase_after_move(&moved), Some(Phase::Skipped(_))) {
            bail!("{message}; see \"fleetctl why {unit}\"");
        }
        output::print(&message);
    }
    Ok(ExitCode::SUCCESS)
}

/// Moves a unit, and waits until it has reached its desired state on the new machine. Only waits if
/// the unit is there already: it may have followed another unit. Returns its final status.
///
/// # Errors
/// If the unit fails or does not get to the machine, or a request fails.
pub(super) async fn move_and_wait(
    client: &Client,
    unit: &str,
    machine_id: &str,
) -> anyhow::Result<UnitStatus> {
    let mut moving = MovingUnit::watch(client, unit).await?;
    let previous_machine = moving.status.machine_id.clone();
    let mut is_reassigned = previous_machine == machine_id;
    let is_done = is_reassigned && phase_after_move(&moving.status).is_some();
    if moving.status.exists && !is_done {
        request_move(client, unit, machine_id).await?;
    }
    loop {
        let status = &moving.status;
        if !status.exists {
            return Err(unit_not_found(client, unit).await);
        }
        if status.machine_id == machine_id {
            is_reassigned = true;
            match phase_after_move(status) {
                Some(Phase::Failed(problem)) => bail!(
                    "Unit {unit} failed after the move: {problem}{}",
                    still_running_note(status)
                ),
                Some(_) => return Ok(moving.status),
                None => {}
            }
        } else if is_reassigned || status.machine_id != previous_machine {
            bail!("Unit {unit} was assigned to another machine; see \"fleetctl why {unit}\"");
        }
        if is_reassigned {
            moving.next_status().await?;
        } else {
            timeout(REASSIGNMENT_LIMIT, moving.next_status()).await.map_err(|_| {
                anyhow!("Unit {unit} was not moved: the leader did not reassign it within {}s; see \"fleetctl why {unit}\"", REASSIGNMENT_LIMIT.as_secs())
            })??;
        }
    }
}

async fn request_move(client: &Client, unit: &str, machine_id: &str) -> anyhow::Result<()> {
    client
        .move_unit(unit, machine_id)
        .await
        .with_context(|| format!("Unable to move {unit}"))
}

/// A unit that is being moved.
struct MovingUnit {
    watch: UnitWatch,
    /// The latest status.
    status: UnitStatus,
    /// The same unit, as [`Progress`] needs it.
    tracked: BTreeMap<String, TrackedUnit>,
    progress: Progress,
}

impl MovingUnit {
    async fn watch(client: &Client, unit: &str) -> anyhow::Result<Self> {
        let mut watch = UnitWatch::open(client.clone(), vec![unit.to_owned()]).await?;
        let status = watch.next().await?;
        let tracked = TrackedUnit::new(goal_after_move(&status), &status, None);
        Ok(MovingUnit {
            watch,
            status,
            tracked: BTreeMap::from([(unit.to_owned(), tracked)]),
            progress: Progress::new(),
        })
    }

    /// Waits for the next status, and reports what takes long.
    async fn next_status(&mut self) -> anyhow::Result<()> {
        loop {
            tokio::select! {
                received = self.watch.next() => {
                    let status = received?;
                    for tracked in self.tracked.values_mut() {
                        tracked.update_with_goal(goal_after_move(&status), status.clone());
                    }
                    self.status = status;
                    return Ok(());
                }
                () = sleep(TICK) => self.progress.report(&self.tracked),
            }
        }
    }
}
