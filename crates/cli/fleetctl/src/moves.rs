//! Moves a unit and waits for it. Shared by `move`, and by `rebalance` in a cluster of an earlier release.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use api_types::v2::UnitStatus;
use client::{Client, UnitWatch};
use outcome::{Success, TrackedUnit, goal_after_move, move_outcome};
use terminal::output;
use tokio::time::{Instant, sleep, timeout_at};

use crate::handover::still_running_note;
use crate::similar_units::unit_not_found;
use crate::wait::{Progress, name, now};

/// How long the leader may take to reassign the unit.
const REASSIGNMENT_LIMIT: Duration = Duration::from_secs(15);
/// How often progress is reported.
const TICK: Duration = Duration::from_millis(500);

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

/// Asks the cluster to move a unit.
pub(crate) async fn request_move(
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
