//! Prints the record of an operation while the leader carries it out.

use std::time::Duration;

use api_types::v2::{Operation, OperationStep, UnitStatus};
use client::{Client, ClientError};
use model::operation::{Action, Progress, State};
use outcome::{FailureCause, Reason};
use terminal::format::{MachineAddresses, names};
use terminal::output;
use tokio::time::{Instant, timeout};

use super::failure::{self, Failure};
use super::progress::{self, STALL_TIME};
use super::{Goal, statuses, success_message};
use crate::handover::still_running_note;

/// Prints each step whose progress changes after `requested`, results with `print`. Returns whether the
/// operation has succeeded; `None` if it still runs after `limit`.
///
/// # Errors
/// If the connection to the server is lost and cannot be restored.
pub(crate) async fn until_operation_ends(
    client: &Client,
    requested: Operation,
    limit: Option<Duration>,
    print: fn(&str),
) -> Result<Option<bool>, ClientError> {
    if requested.has_ended() {
        return Ok(Some(requested.state == State::Succeeded));
    }
    let mut watch = client.watch_operation(&requested.subject).await?;
    let (mut known, mut stalls, started) = (requested, progress::Progress::new(), Instant::now());
    while !known.has_ended() {
        let remaining = limit.map_or(Duration::MAX, |it| it.saturating_sub(started.elapsed()));
        let Ok(received) = timeout(remaining.min(STALL_TIME), watch.next()).await else {
            let in_progress = units_with(&known, Progress::InProgress);
            stalls.explain(client, in_progress.into_iter()).await;
            if remaining <= STALL_TIME {
                return Ok(None);
            }
            continue;
        };
        // a later request may have replaced the record right after its end
        let mut own = received?.into_iter().filter(|it| it.id == known.id);
        let Some(latest) = own.next_back() else {
            let subject = &known.subject;
            output::eprint(&format!(
                "Stopped waiting for {subject}: another request has followed"
            ));
            return Ok(Some(false));
        };
        let steps = latest.steps.iter().zip(&known.steps);
        let changed = steps.filter(|(now, before)| now.progress != before.progress);
        report(client, &Vec::from_iter(changed.map(|(now, _)| now)), print).await;
        stalls.record_outcome();
        known = latest;
    }
    report_end(&known);
    Ok(Some(known.state == State::Succeeded))
}

async fn report(client: &Client, steps: &[&OperationStep], print: fn(&str)) {
    let existing = steps.iter().filter(|step| step.action != Action::Remove);
    let statuses = statuses(client, existing.map(|step| step.unit.as_str())).await;
    let (mut failures, unknown) = (Vec::new(), UnitStatus::default());
    for step in steps {
        let (unit, status) = (&step.unit, statuses.get(&step.unit).unwrap_or(&unknown));
        let reason = match step.reason.as_str() {
            "" => format!("see \"fleetctl why {unit}\""),
            reason => reason.to_owned(),
        };
        let machine = async || {
            let machines = client.machines().await.unwrap_or_default();
            MachineAddresses::new(machines).machine(&step.machine_id, false)
        };
        let mut fail = |cause: fn(Reason) -> FailureCause| {
            let (unit, cause) = (unit.clone(), cause(Reason::Reported(reason.clone())));
            failures.push(Failure { unit, cause });
        };
        match (step.progress.known(), step.action.known()) {
            (None | Some(Progress::Waiting | Progress::InProgress), _) => {}
            (Some(Progress::Done), Some(Action::Remove)) => print(&format!("Destroyed {unit}")),
            (Some(Progress::Done), _) if status.exists => print(&success_message(status)),
            (Some(Progress::Done), _) => print(&format!("Unit {unit} launched")),
            (Some(Progress::Skipped), _) => {
                print(&format!(
                    "Unit {unit} skipped on {}: {reason}",
                    machine().await
                ));
            }
            (Some(Progress::Superseded), _) => fail(FailureCause::Superseded),
            (Some(Progress::Refused), Some(Action::Move)) => {
                output::eprint(&format!("Unit {unit} was not moved: {reason}"));
            }
            (_, Some(Action::Move)) => output::eprint(&format!(
                "Unit {unit} failed after the move: on {}: {reason}{}",
                machine().await,
                still_running_note(status)
            )),
            (Some(Progress::Pending), _) => fail(FailureCause::Pending),
            _ => fail(FailureCause::Failed),
        }
    }
    failure::report(client, Goal::Started, &failures);
}

/// Names the units that have not had their turn.
fn report_end(operation: &Operation) {
    let Operation {
        cancellation,
        steps,
        ..
    } = operation;
    let left = names(&units_with(operation, Progress::Waiting));
    let is_removal = steps
        .last()
        .is_some_and(|step| step.action == Action::Remove);
    let verb = if is_removal { "removed" } else { "moved" };
    output::eprint(
        &match (operation.state == State::Cancelled, left.is_empty()) {
            (true, true) => format!("Cancelled: {cancellation}"),
            (true, false) => format!("Cancelled: {cancellation}; not {verb}: {left}"),
            (false, true) => return,
            (false, false) => format!("Not {verb}, because other units failed: {left}"),
        },
    );
}

fn units_with(operation: &Operation, progress: Progress) -> Vec<&str> {
    let steps = operation.steps.iter().filter(|it| it.progress == progress);
    steps.map(|step| step.unit.as_str()).collect()
}
