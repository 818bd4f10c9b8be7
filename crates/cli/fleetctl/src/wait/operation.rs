//! Prints the record of an operation while the leader carries it out.
//!
//! `known()` of a kind, action or progress is `None` for a value that only a later release has.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::v2::{Operation, OperationStep, UnitStatus, WaitKind};
use client::{Client, ClientError, Watch};
use model::operation::{Action, Kind};
use model::{Phase, Progress};
use outcome::{FailureCause, Reason};
use terminal::format::{MachineAddresses, names};
use terminal::output;
use tokio::time::Instant;

use super::failure::{self, Failure};
use super::follow::{Checks, Subject, follow};
use super::stalls::{STALL_TIME, Stalls};
use super::{Goal, statuses, success_message};
use crate::handover::still_running_note;

/// How long `fleetctl move` waits for a leader.
const LEADER_LIMIT: Duration = Duration::from_secs(15);

/// Follows an operation from its state `known`, and prints the outcomes of its steps. Successes go
/// to `print`, and failures to stderr. Returns the operation at its end, or as it is after `limit`.
///
/// # Errors
/// If the connection to the server is lost and cannot be restored.
pub(crate) async fn until_operation_ends(
    client: &Client,
    known: Operation,
    limit: Option<Duration>,
    print: fn(&str),
) -> Result<Operation, ClientError> {
    if known.has_ended() {
        return Ok(known);
    }
    let mut followed = FollowedOperation {
        client,
        watch: client.watch_operation(&known.name()).await?,
        known,
        print,
        stalls: Stalls::new(),
        printed_wait: None,
        started: Instant::now(),
        changed_at: Instant::now(),
        has_given_up: false,
    };
    follow(&mut followed, limit).await?;
    report_end(&followed.known);
    Ok(followed.known)
}

/// An operation, and what has been printed about it.
struct FollowedOperation<'a> {
    client: &'a Client,
    watch: Watch<Operation>,
    /// The latest state that has been reported.
    known: Operation,
    print: fn(&str),
    stalls: Stalls,
    /// What the last line "Waiting for ..." has named.
    printed_wait: Option<String>,
    started: Instant,
    changed_at: Instant,
    /// Whether a move has waited for a leader for longer than [`LEADER_LIMIT`].
    has_given_up: bool,
}

impl Subject for FollowedOperation<'_> {
    type Change = Vec<Operation>;

    const CHECKS: Checks = Checks::AfterSilence(STALL_TIME);

    async fn next_change(&mut self) -> Result<Self::Change, ClientError> {
        self.watch.next().await
    }

    async fn report(&mut self, records: Self::Change) {
        let Some(latest) = records
            .into_iter()
            .rfind(|record| record.id == self.known.id)
        else {
            // A later request has overwritten the record. Operations without a number have only
            // one record for successive requests of their kind.
            self.known.state = Phase::Cancelled.into();
            "another request has followed".clone_into(&mut self.known.cancellation);
            return;
        };
        let summary = |step: &OperationStep| {
            format!(
                "{} {} {} {}",
                step.unit, step.machine_id, step.action, step.progress
            )
        };
        let before = BTreeSet::from_iter(self.known.steps.iter().map(summary));
        let mut changed = Vec::from_iter(&latest.steps);
        changed.retain(|step| !before.contains(&summary(step)));
        report_steps(self.client, &latest, &changed, self.print).await;
        self.stalls.record_outcome();
        (self.known, self.changed_at) = (latest, Instant::now());
    }

    async fn explain_wait(&mut self) {
        let operation = &self.known;
        let starts_units = matches!(
            operation.kind.known(),
            None | Some(Kind::Scale | Kind::Move | Kind::Rebalance)
        );
        let wait = operation.wait.as_ref();
        let waits_for_step = wait.is_some_and(|wait| wait.kind == WaitKind::Step);
        // it is normal that the units of a drain wait for their turns
        let is_expected = waits_for_step && operation.kind == Kind::Drain;
        if wait.is_none() || (waits_for_step && starts_units) {
            // look at the starting units, whose statuses say more than the operation does
            let starting = units_with(operation, Progress::InProgress);
            self.stalls.explain(self.client, starting.into_iter()).await;
        } else if let Some(wait) = wait
            && !is_expected
            && self.printed_wait.as_ref() != Some(&wait.awaited)
        {
            output::eprint(&format!("Waiting for {}", wait.awaited));
            self.printed_wait = Some(wait.awaited.clone());
        }
        let lacks_leader = wait.is_some_and(|wait| wait.kind == WaitKind::Leader);
        if operation.kind == Kind::Move && lacks_leader && self.changed_at.elapsed() > LEADER_LIMIT
        {
            output::eprint(&format!(
                "Unit {} has not moved yet; the request is recorded",
                operation.subject
            ));
            self.has_given_up = true;
        }
    }

    fn has_ended(&self) -> bool {
        self.known.has_ended() || self.has_given_up
    }

    fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    fn status_lines(&self) -> Vec<String> {
        let operation = &self.known;
        if operation.steps.len() <= 1 || operation.kind.is_absent() {
            return Vec::new();
        }
        vec![format!("{}: {} done", operation.kind, operation.progress())]
    }
}

/// Prints the outcome of each of `steps` that has one.
async fn report_steps(
    client: &Client,
    operation: &Operation,
    steps: &[&OperationStep],
    print: fn(&str),
) {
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
            // all remaining arms are failures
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

/// After a cancellation or a failure, names the units whose steps have not begun, and the units
/// whose steps continue.
fn report_end(operation: &Operation) {
    let (cancellation, left) = (
        &operation.cancellation,
        names(&units_with(operation, Progress::Waiting)),
    );
    let waiting = operation
        .steps
        .iter()
        .find(|step| step.progress == Progress::Waiting);
    let verb = waiting.and_then(|step| match step.action.known()? {
        Action::Remove => Some("removed"),
        Action::Move | Action::Evict => Some("moved"),
        Action::Add | Action::Start | Action::Update | Action::Restart | Action::Reload => {
            Some("changed")
        }
        _ => None,
    });
    let line = match (operation.state.known(), verb) {
        (Some(Phase::Cancelled), None) => format!("Cancelled: {cancellation}"),
        (Some(Phase::Cancelled), Some(verb)) => {
            format!("Cancelled: {cancellation}; not {verb}: {left}")
        }
        (Some(Phase::Failed), Some(verb)) => {
            format!("Not {verb}, because other units failed: {left}")
        }
        _ => return,
    };
    output::eprint(&line);
    let begun = operation.steps.iter().filter(|step| {
        step.progress == Progress::InProgress
            && matches!(
                step.action.known(),
                Some(Action::Move | Action::Evict | Action::Add | Action::Start)
            )
    });
    let begun = Vec::from_iter(begun.map(|step| step.unit.as_str()));
    if !begun.is_empty() {
        output::eprint(&format!(
            "Already under way, and not taken back: {}",
            names(&begun)
        ));
    }
}

fn units_with(operation: &Operation, progress: Progress) -> Vec<&str> {
    let steps = operation
        .steps
        .iter()
        .filter(|step| step.progress == progress);
    steps.map(|step| step.unit.as_str()).collect()
}
