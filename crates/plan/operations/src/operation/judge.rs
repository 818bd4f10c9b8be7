//! Finds the outcome of a step in progress. Units are judged as in a deployment.
//!
//! An `Evict` step moves a unit off a drained machine, which is the subject of its operation. An
//! `AwaitReady` step waits for a unit after its data was restored.

use std::time::Duration;

use disruption_budget::{Cause, DisruptionBudget};
use model::operation::{Action, Kind, Operation, Step};
use model::requirements::UpdatePolicy;
use model::{DesiredState, Ending, FailedAttempt, MachineId, Progress, Unit};

use super::drain;
use crate::observe::{Observer, Verdict};

/// For so long after a restore, a state may still describe the unit on its previous data.
const REPORT_DELAY: Duration = Duration::from_secs(3);

/// Returns the step with its outcome, once it has one.
pub(super) fn judge(
    observer: &mut Observer<'_>,
    operation: &Operation,
    step: &Step,
) -> Option<Step> {
    if step.action.is_task() {
        return judge_task(observer, step);
    }
    let cluster = observer.cluster;
    let required_state = match step.action {
        Action::Move | Action::Evict => DesiredState::Loaded,
        _ => DesiredState::Launched,
    };
    let unit = cluster.units.get(&step.unit);
    let Some(unit) = unit.filter(|unit| unit.desired >= required_state) else {
        return judge_stopped_unit(observer, operation, step);
    };
    if step.action == Action::Move && cluster.move_requests.contains_key(&unit.name) {
        // the scheduler has yet to answer the request
        return None;
    }
    if let Some(to) = step.destination()
        && let Some((progress, reason)) = missed_move(observer, unit, to, operation.since)
    {
        return Some(ended(step, progress, &reason));
    }
    let verdict = judge_unit(observer, operation, step, unit);
    conclude(observer, operation, step, verdict)
}

fn ended(step: &Step, progress: Progress, reason: &str) -> Step {
    step.clone().with(progress, reason)
}

/// Judges a step that a machine carries out itself, such as a backup. That machine reports the
/// outcome, so the leader only fails the step if the machine stays lost.
fn judge_task(observer: &mut Observer<'_>, step: &Step) -> Option<Step> {
    let machine = step.machine.as_ref()?;
    let is_live = observer.cluster.machines.contains_key(machine);
    if is_live || !observer.has_waited_for_holder(&step.unit) {
        return None;
    }
    let (machine, unit) = (machine.short(), &step.unit);
    let reason =
        format!("machine {machine} was lost before it reported; see \"fleetctl why {unit}\"");
    Some(ended(step, Progress::Failed, &reason))
}

/// Judges a step whose unit another client has stopped or destroyed meanwhile.
fn judge_stopped_unit(observer: &Observer<'_>, operation: &Operation, step: &Step) -> Option<Step> {
    match step.action {
        // a drain only needs the unit to be gone from the machine
        Action::Evict => {
            let is_gone = !drain::lingers(observer, &operation.subject, &step.unit)
                || observer.is_removed(&step.unit);
            is_gone.then(|| ended(step, Progress::Done, ""))
        }
        // the data is restored, and there is no start to wait for
        Action::AwaitReady => Some(ended(step, Progress::Done, "")),
        _ => {
            let reason = match observer.cluster.units.get(&step.unit) {
                Some(unit) => format!("another client set its desired state to {}", unit.desired),
                None => "it no longer exists".to_owned(),
            };
            Some(ended(step, Progress::Superseded, &reason))
        }
    }
}

/// Judges the health of the step's unit. Unlike `Observer::judge`, `judge_arrival` ignores
/// `UpdateTimeoutSec=`, because the unit's data may take hours to arrive.
fn judge_unit(
    observer: &mut Observer<'_>,
    operation: &Operation,
    step: &Step,
    unit: &Unit,
) -> Verdict {
    if step.action == Action::Evict {
        return drain::judge(observer, &operation.subject, unit);
    }
    if step.destination().is_some() {
        return match operation.kind {
            Kind::Move => observer.judge_arrival(unit, Duration::ZERO),
            _ => observer.judge(unit, Duration::ZERO),
        };
    }
    let is_job = unit.requirements.iter().any(|it| it.is_job);
    if step.action == Action::AwaitReady && is_job {
        return Verdict::Healthy;
    }
    let Some(record) = observer.cluster.files.get(&unit.hash) else {
        return Verdict::Unsettled;
    };
    let settle_time = UpdatePolicy::from_unit_file(&unit.name, &record.file).settle_time;
    match step.action {
        Action::AwaitReady => observer.judge_arrival(unit, settle_time.min(REPORT_DELAY)),
        _ => observer.judge(unit, settle_time),
    }
}

/// Ends a step according to the verdict on its unit; none if it is too early for that.
fn conclude(
    observer: &mut Observer<'_>,
    operation: &Operation,
    step: &Step,
    verdict: Verdict,
) -> Option<Step> {
    let mut has_lasted = |time| observer.has_come(operation.since.saturating_add(time));
    let (progress, failure) = match verdict {
        Verdict::Unsettled => return None,
        _ if step.action == Action::AwaitReady && !has_lasted(REPORT_DELAY) => return None,
        Verdict::Healthy => {
            return Some(match skip_after_move(observer, step) {
                Some(reason) => ended(step, Progress::Skipped, &reason),
                None => ended(step, Progress::Done, ""),
            });
        }
        Verdict::Pending(_) if !has_lasted(operation.pending_timeout) => return None,
        Verdict::Pending(failure) => (Progress::Pending, failure),
        Verdict::Failed(failure) => (Progress::Failed, failure),
    };
    let machine = failure.machine.as_ref().or(step.destination());
    Some(ended(step, progress, &failure.reason).on(machine))
}

/// Returns the unmet condition for which systemd has skipped a moved unit on its new machine.
fn skip_after_move(observer: &Observer<'_>, step: &Step) -> Option<String> {
    let to = step.destination()?;
    let ending = observer.state_on(&step.unit, to)?.ending.as_ref()?;
    matches!(ending, Ending::Skipped(_)).then(|| ending.explanation())
}

/// The outcome of a move whose unit has not stayed on the requested machine, or never got there.
fn missed_move(
    observer: &Observer<'_>,
    unit: &Unit,
    to: &MachineId,
    since: Duration,
) -> Option<(Progress, String)> {
    // look at the record of failed attempts, because the assignment itself may have lasted only
    // milliseconds
    let attempt = observer
        .cluster
        .reschedules
        .get(&unit.name)
        .and_then(|record| record.attempts.get(to));
    if let Some(attempt) = attempt.filter(|attempt| attempt.at >= since) {
        return Some(outcome_of(attempt));
    }
    let target = observer.cluster.targets.get(&unit.name);
    if target == Some(to) {
        return None;
    }
    // the scheduler has dropped the request; name the disruption budget if that is in the way
    let budget = DisruptionBudget::new(observer.cluster);
    let wait =
        target.and_then(|machine| budget.may_stop(machine, &[&unit.name], Cause::Move).err());
    let reason = wait
        .map(|wait| format!("it must wait for {wait}; \"fleetctl move --force\" does not wait"));
    Some((Progress::Refused, reason.unwrap_or_default()))
}

fn outcome_of(attempt: &FailedAttempt) -> (Progress, String) {
    if attempt.condition.is_empty() {
        return (Progress::Failed, "the leader has rescheduled it".to_owned());
    }
    match Ending::unmet(&attempt.condition) {
        skip @ Ending::Skipped(_) => (Progress::Skipped, skip.explanation()),
        failure => (Progress::Failed, failure.explanation()),
    }
}
