//! `fleetctl move UNIT MACHINE`: moves a unit to another machine.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use api_types::v2::{StickyUnit, UnitStatus};
use clap::Args;
use client::{Client, UnitWatch};
use outcome::{Success, TrackedUnit, goal_after_move, move_outcome};
use terminal::{format, output};
use tokio::time::{Instant, sleep, timeout_at};

use crate::handover::still_running_note;
use crate::machines;
use crate::similar_units::unit_not_found;
use crate::unit_argument::find_argument;
use crate::wait::{Progress, name, now};

/// Move a unit to another machine, together with the units tied to it
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit name
    unit: String,
    /// Target machine: name, ID prefix or address
    machine: String,
    /// Move units with Sticky=yes without a pause; their data stays behind
    #[arg(long)]
    sticky: bool,
    /// Move the unit even if it is the last ready instance of its service
    #[arg(long)]
    force: bool,
    /// Return immediately
    #[arg(long)]
    no_block: bool,
}

const HELP: &str = "\
The machine must meet the unit's requirements. Units that follow this one with MachineOf= move, too.

If one of them has Sticky=yes, the command names the data that stays behind. On a terminal it then
waits for 5 seconds, so that you can cancel with Ctrl-C.

The last ready instance of a service moves only when another one is ready, or with --force.

Example:
  fleetctl move db.service 113f16a7";

/// How long the leader may take to reassign the unit.
const REASSIGNMENT_LIMIT: Duration = Duration::from_secs(15);
/// How long a person has to cancel the move of a sticky unit.
const STICKY_PAUSE: Duration = Duration::from_secs(5);
/// How often progress is reported.
const TICK: Duration = Duration::from_millis(500);

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let unit = find_argument(client, &options.unit).await.name;
    let machine = machines::find_live(client, &options.machine)
        .await
        .context("Unable to move")?;
    crate::volumes::warn_of_local_data(client, |it, id| it == unit && id != machine.id).await;
    let is_attended = !options.sticky && std::io::stderr().is_terminal();
    if warn_about_data(client, &unit, &machine.id).await? && is_attended {
        output::eprint(&format!(
            "Moving in {}s; press Ctrl-C to cancel, or use --sticky to move at once",
            STICKY_PAUSE.as_secs()
        ));
        sleep(STICKY_PAUSE).await;
    }
    if options.no_block {
        request_move(client, &unit, &machine.id, options.force).await?;
        output::print(&format!("Triggered unit {unit} move"));
    } else {
        let moved = move_and_wait(client, &unit, &machine.id, options.force).await?;
        let message = moved.describe(&unit, name);
        if moved.is_skipped() {
            bail!("{message}; see \"fleetctl why {unit}\"");
        }
        output::print(&message);
    }
    Ok(ExitCode::SUCCESS)
}

/// Names the data that a move leaves behind. Returns whether there is any.
async fn warn_about_data(client: &Client, unit: &str, machine_id: &str) -> anyhow::Result<bool> {
    let explanation = client.explain(unit).await;
    let explanation = explanation.with_context(|| format!("Unable to move {unit}"))?;
    let leaving = explanation
        .filter(|it| it.status.machine_id != machine_id)
        .unwrap_or_default();
    let data = StickyUnit::describe_data(&leaving.sticky_units);
    if let Some(data) = &data {
        let machine = format::machine_id(&leaving.status.machine_id, false);
        output::eprint(&format!(
            "This leaves {data} behind on {machine} (Sticky=yes)"
        ));
    }
    Ok(data.is_some())
}

/// Moves a unit, and waits until it has reached its desired state on the new machine. Only waits if
/// the unit is there already: it may have followed another unit.
///
/// # Errors
/// If the unit fails or does not get to the machine, or a request fails.
pub(crate) async fn move_and_wait(
    client: &Client,
    unit: &str,
    machine_id: &str,
    force: bool,
) -> anyhow::Result<Success> {
    let mut moving = MovingUnit::watch(client, unit).await?;
    let before = moving.status.clone();
    if before.exists && move_outcome(&before, &before, machine_id).is_none() {
        request_move(client, unit, machine_id, force).await?;
    }
    let (requested_at, mut has_waited) = (Instant::now(), false);
    let mut deadline = requested_at + REASSIGNMENT_LIMIT;
    loop {
        let status = &moving.status;
        if !status.exists {
            return Err(unit_not_found(client, unit).await);
        }
        if let Some(outcome) = move_outcome(&before, status, machine_id) {
            return outcome.map_err(|problem| {
                let (problem, note) = (problem.describe(name), still_running_note(status));
                anyhow!("Unit {unit} failed after the move: {problem}{note}")
            });
        }
        if status.machine_id == machine_id {
            moving.next_status().await?;
            deadline = Instant::now() + REASSIGNMENT_LIMIT;
        } else if let Ok(received) = timeout_at(deadline, moving.next_status()).await {
            received?;
        } else if let Some(wait) = client.explain(unit).await?.and_then(|it| it.stop_wait)
            && moving.status.requested_machine_id == machine_id
        {
            if requested_at.elapsed().as_secs() >= wait.limit_seconds {
                bail!(
                    "Unit {unit} has not moved yet: the request waits for {}; --force does not wait",
                    wait.awaited
                );
            }
            if !std::mem::replace(&mut has_waited, true) {
                output::eprint(&format!("Waiting for {}", wait.awaited));
            }
            deadline = Instant::now() + REASSIGNMENT_LIMIT;
        } else {
            if (
                &*moving.status.machine_id,
                &*moving.status.requested_machine_id,
            ) == (&*before.machine_id, "")
                && has_waited
            {
                bail!(
                    "Unit {unit} was not moved: no other instance has become ready; --force does not wait"
                );
            }
            let reason = why_not_moved(&before, &moving.status, machine_id);
            bail!("Unit {unit} {reason}; see \"fleetctl why {unit}\"");
        }
    }
}

/// Explains why a unit is not on the requested machine.
fn why_not_moved(before: &UnitStatus, status: &UnitStatus, machine_id: &str) -> &'static str {
    if status.requested_machine_id == machine_id {
        "has not moved yet: the request is recorded, and waits for a leader"
    } else if status.machine_id == before.machine_id {
        "was not moved: it is assigned to its previous machine"
    } else if status.machine_id.is_empty() {
        "was not moved: it is no longer assigned to a machine"
    } else {
        "was assigned to another machine"
    }
}

async fn request_move(
    client: &Client,
    unit: &str,
    machine_id: &str,
    force: bool,
) -> anyhow::Result<()> {
    client
        .move_unit(unit, machine_id, force)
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
        let tracked = TrackedUnit::new(goal_after_move(&status), &status, None, now());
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
                        tracked.update_with_goal(goal_after_move(&status), status.clone(), now());
                    }
                    self.status = status;
                    return Ok(());
                }
                () = sleep(TICK) => self.progress.report(&mut self.tracked),
            }
        }
    }
}
