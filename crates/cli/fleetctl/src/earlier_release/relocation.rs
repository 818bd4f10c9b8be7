//! Follows moves and drains by polling their units. A leader before 1.4.0 records no operation that
//! fleetctl could watch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use api_types::v2::{Cordon, PlannedMove, UnitStatus};
use client::Client;
use outcome::{Reason, Success, drain_outcome, move_outcome};
use terminal::output;
use tokio::time::{Instant, sleep};

use crate::handover::still_running_note;
use crate::wait::{name, statuses};

/// How many seconds the leader may take to reassign a unit.
const REASSIGNMENT_SECONDS: u64 = 15;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Makes moves one after the other, until the first failure.
pub(crate) async fn rebalance(
    client: &Client,
    moves: &[PlannedMove],
    print: fn(&str),
) -> anyhow::Result<()> {
    for PlannedMove { unit, to, .. } in moves {
        let failed = || format!("Unable to move {unit}");
        let before = client.explain(unit).await?.with_context(failed)?.status;
        if before.machine_id != *to {
            client
                .move_unit(unit, &api_types::v2::MoveRequest::to(to))
                .await
                .with_context(failed)?;
        }
        print(&until_moved(client, &before, to).await?.describe(unit, name));
    }
    Ok(())
}

/// Waits for the outcome of a move to the machine `to`. `before` is the unit's status before the
/// request.
///
/// Fails if the leader does not reassign the unit in time. That time starts again as long as the
/// disruption budget delays the move, and a reassigned unit may take any time to start.
pub(crate) async fn until_moved(
    client: &Client,
    before: &UnitStatus,
    to: &str,
) -> anyhow::Result<Success> {
    let (unit, started, mut limit) = (&before.name, Instant::now(), REASSIGNMENT_SECONDS);
    loop {
        let now = client
            .explain(unit)
            .await?
            .with_context(|| format!("Unit {unit} was destroyed"))?;
        if let Some(outcome) = move_outcome(before, &now.status, to) {
            return outcome.map_err(|problem| anyhow!(failure(&problem, &now.status)));
        }
        let waited = started.elapsed().as_secs();
        let is_reassigned = now.status.machine_id == to;
        let waits_for_budget = now
            .stop_wait
            .is_some_and(|wait| waited < wait.limit_seconds);
        if is_reassigned || waits_for_budget {
            limit = waited + REASSIGNMENT_SECONDS;
        }
        ensure!(
            waited < limit,
            "Unit {unit} was not moved; see \"fleetctl why {unit}\""
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until each of the `units` of a drained machine has an outcome or cannot leave. Returns
/// whether all have moved successfully. After `deadline`, the remaining units move at once.
pub(crate) async fn until_drained(
    client: &Client,
    machine: &str,
    mut units: BTreeSet<String>,
    deadline: Option<Duration>,
) -> anyhow::Result<bool> {
    let (started, mut succeeded) = (Instant::now(), true);
    // since when each unit has been waiting for the disruption budget
    let mut waits: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        let mut drains = client.cordons().await?;
        drains.retain(|_, cordon| cordon.drain.is_some());
        let drained = drains.keys().map(String::as_str).chain([machine]).collect();
        for (unit, status) in statuses(client, units.iter().map(String::as_str)).await {
            let Some(outcome) = drain_outcome(&status, &drained) else {
                continue;
            };
            let was_awaited = units.remove(&unit);
            if !was_awaited {
                continue;
            }
            match outcome {
                Ok(success) => output::print(&success.describe(&unit, name)),
                Err(problem) => {
                    output::eprint(&failure(&problem, &status));
                    succeeded = false;
                }
            }
        }

        // collect the units that cannot leave; the wait ends when only these remain
        let status = client.machine(machine).await?;
        let mut blocked = status.drain_blocked;
        let is_overdue = deadline.is_some_and(|deadline| started.elapsed() >= deadline);
        match drains.remove(machine) {
            // the machine is no longer being drained
            None => blocked.extend(
                status
                    .units
                    .into_iter()
                    .map(|unit| (unit, "another client has ended the drain".to_owned())),
            ),
            // a leader before 1.3.0 knows no deadline, so fleetctl itself lifts the limit on the
            // number of units that move at a time
            Some(cordon) if is_overdue && cordon.deadline.is_none() => {
                let unlimited = Cordon {
                    drain: Some(u32::MAX),
                    ..cordon
                };
                client.cordon(machine, &unlimited).await?;
            }
            Some(_) => {}
        }
        // without a deadline, give up on a unit that has waited too long for the disruption budget
        if deadline.is_none() {
            waits.retain(|unit, _| status.drain_waits.contains_key(unit));
            for (unit, wait) in status.drain_waits {
                let waiting_since = waits.entry(unit.clone()).or_insert_with(Instant::now);
                if waiting_since.elapsed().as_secs() >= wait.limit_seconds {
                    let reason = format!(
                        "the drain waits for {}; --deadline ends the wait",
                        wait.awaited
                    );
                    blocked.insert(unit, reason);
                }
            }
        }
        if units.iter().all(|unit| blocked.contains_key(unit)) {
            for unit in &units {
                output::eprint(&format!("Unit {unit} was not moved: {}", blocked[unit]));
            }
            return Ok(succeeded && units.is_empty());
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn failure(problem: &Reason, status: &UnitStatus) -> String {
    let (problem, note) = (problem.describe(name), still_running_note(status));
    format!(
        "Unit {} failed after the move: {problem}{note}",
        status.name
    )
}
