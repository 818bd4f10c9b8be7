//! Prints the record of an operation while the leader carries it out.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::v2::{Operation, OperationStep, UnitStatus, WaitKind};
use client::{Client, ClientError};
use model::Progress;
use model::operation::{Action, Kind, State};
use outcome::{FailureCause, Reason};
use terminal::format::{MachineAddresses, names};
use terminal::output;
use tokio::time::{Instant, timeout};

use super::failure::{self, Failure};
use super::progress::{self, STALL_TIME};
use super::{Goal, statuses, success_message};
use crate::handover::still_running_note;

/// How long `fleetctl move` waits for a leader.
const LEADER_LIMIT: Duration = Duration::from_secs(15);

/// Prints each step whose progress changes after `known`, results with `print`. Returns the operation
/// at its end, or as it is after `limit`.
///
/// # Errors
/// If the connection to the server is lost and cannot be restored.
pub(crate) async fn until_operation_ends(
    client: &Client,
    mut known: Operation,
    limit: Option<Duration>,
    print: fn(&str),
) -> Result<Operation, ClientError> {
    if known.has_ended() {
        return Ok(known);
    }
    let mut watch = client.watch_operation(&known.name()).await?;
    let (mut stalls, started, mut changed_at) =
        (progress::Progress::new(), Instant::now(), Instant::now());
    let mut printed_wait = None;
    while !known.has_ended() {
        let remaining = limit.map_or(Duration::MAX, |it| it.saturating_sub(started.elapsed()));
        let Ok(received) = timeout(remaining.min(STALL_TIME), watch.next()).await else {
            explain_wait(client, &known, &mut stalls, &mut printed_wait).await;
            let lacks_leader = known.wait.iter().any(|it| it.kind == WaitKind::Leader);
            if known.kind == Kind::Move && lacks_leader && changed_at.elapsed() > LEADER_LIMIT {
                output::eprint(&format!(
                    "Unit {} has not moved yet; the request is recorded",
                    known.subject
                ));
                break;
            } else if remaining <= STALL_TIME {
                break;
            }
            continue;
        };
        // without a number, a later request may have replaced the record right after its end
        let Some(latest) = received?.into_iter().rfind(|it| it.id == known.id) else {
            known.state = State::Cancelled.into();
            "another request has followed".clone_into(&mut known.cancellation);
            break;
        };
        let state = |it: &OperationStep| {
            format!(
                "{} {} {} {}",
                it.unit, it.machine_id, it.action, it.progress
            )
        };
        let before = BTreeSet::from_iter(known.steps.iter().map(state));
        let changed = Vec::from_iter(
            latest
                .steps
                .iter()
                .filter(|it| !before.contains(&state(it))),
        );
        report(client, &latest, &changed, print).await;
        if latest.steps.len() > 1 && !latest.kind.is_absent() {
            output::set_status_line(&format!("{}: {} done", latest.kind, latest.progress()));
        }
        stalls.record_outcome();
        (known, changed_at) = (latest, Instant::now());
    }
    output::set_status_line("");
    report_end(&known);
    Ok(known)
}

/// The statuses of starting units say more than the operation does.
async fn explain_wait(
    client: &Client,
    operation: &Operation,
    stalls: &mut progress::Progress,
    printed: &mut Option<String>,
) {
    let starts_units = matches!(
        operation.kind.known(),
        None | Some(Kind::Scale | Kind::Move | Kind::Rebalance)
    );
    match operation
        .wait
        .as_ref()
        .filter(|it| it.kind != WaitKind::Step || !starts_units)
    {
        // the units of a drain wait for their turns
        Some(wait) if wait.kind == WaitKind::Step && operation.kind == Kind::Drain => {}
        Some(wait) if printed.as_ref() == Some(&wait.awaited) => {}
        Some(wait) => output::eprint(&format!(
            "Waiting for {}",
            printed.insert(wait.awaited.clone())
        )),
        None => {
            stalls
                .explain(
                    client,
                    units_with(operation, Progress::InProgress).into_iter(),
                )
                .await
        }
    }
}

async fn report(client: &Client, operation: &Operation, steps: &[&OperationStep], print: fn(&str)) {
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
            (Some(Progress::Done), Some(Action::Reboot)) => {
                print(&format!("Machine {} rebooted", machine().await))
            }
            (Some(progress), Some(action)) if action.is_task() || action == Action::Reboot => {
                let line = format!("Step {action} of {unit} {progress}: {}", step.reason);
                let print = if progress == Progress::Done {
                    print
                } else {
                    output::eprint
                };
                print(line.trim_end_matches(": "));
            }
            (Some(Progress::RolledBack), _) => {
                output::eprint(
                    format!("Unit {unit} rolled back: {}", step.reason).trim_end_matches(": "),
                );
            }
            (Some(Progress::Done), _) if status.exists => print(&success_message(status)),
            (Some(Progress::Done), Some(Action::Evict)) => print(&format!("Unit {unit} has left")),
            (Some(Progress::Done), _) => print(&format!("Unit {unit} launched")),
            (Some(Progress::Skipped), _) => {
                let line = format!("Unit {unit} skipped on {}: {reason}", machine().await);
                match operation.kind.known() {
                    Some(Kind::Move) => {
                        output::eprint(&format!("{line}; see \"fleetctl why {unit}\""))
                    }
                    _ => print(&line),
                }
            }
            (Some(Progress::Superseded), _) => fail(FailureCause::Superseded),
            (Some(Progress::Refused), Some(Action::Move | Action::Evict)) => {
                output::eprint(&format!("Unit {unit} was not moved: {reason}"));
            }
            (_, Some(Action::Move | Action::Evict)) if !step.machine_id.is_empty() => {
                output::eprint(&format!(
                    "Unit {unit} failed after the move: on {}: {reason}{}",
                    machine().await,
                    still_running_note(status)
                ))
            }
            (Some(Progress::Pending), _) => fail(FailureCause::Pending),
            _ => fail(FailureCause::Failed),
        }
    }
    failure::report(client, Goal::Started, &failures);
}

/// Names the units that have not had their turn.
fn report_end(operation: &Operation) {
    let (cancellation, left) = (
        &operation.cancellation,
        names(&units_with(operation, Progress::Waiting)),
    );
    let waiting = operation
        .steps
        .iter()
        .find(|it| it.progress == Progress::Waiting);
    let verb = waiting.and_then(|step| match step.action.known()? {
        Action::Remove => Some("removed"),
        Action::Move | Action::Evict => Some("moved"),
        Action::Add | Action::Start | Action::Update | Action::Restart | Action::Reload => {
            Some("changed")
        }
        _ => None,
    });
    output::eprint(&match (operation.state.known(), verb) {
        (Some(State::Cancelled), None) => format!("Cancelled: {cancellation}"),
        (Some(State::Cancelled), Some(verb)) => {
            format!("Cancelled: {cancellation}; not {verb}: {left}")
        }
        (Some(State::Failed), Some(verb)) => {
            format!("Not {verb}, because other units failed: {left}")
        }
        _ => return,
    });
    let begun = operation.steps.iter().filter(|it| {
        it.progress == Progress::InProgress
            && matches!(
                it.action.known(),
                Some(Action::Move | Action::Evict | Action::Add | Action::Start)
            )
    });
    let begun = Vec::from_iter(begun.map(|it| it.unit.as_str()));
    if !begun.is_empty() {
        output::eprint(&format!(
            "Already under way, and not taken back: {}",
            names(&begun)
        ));
    }
}

fn units_with(operation: &Operation, progress: Progress) -> Vec<&str> {
    let steps = operation.steps.iter().filter(|it| it.progress == progress);
    steps.map(|step| step.unit.as_str()).collect()
}
