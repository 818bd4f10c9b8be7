//! Finds the outcome of a step in progress. Units are judged as in a deployment.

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
    let ended = |progress, reason: &str| Some(step.clone().with(progress, reason));
    let cluster = observer.cluster;
    // a machine carries out a backup or restore ("task") and reports its outcome, so only the loss
    // of that machine is judged here
    if step.action.is_task() {
        let lost = step
            .machine
            .as_ref()
            .filter(|machine| !cluster.machines.contains_key(*machine))?;
        if !observer.has_waited_for_holder(&step.unit) {
            return None;
        }
        let (machine, unit) = (lost.short(), &step.unit);
        let reason =
            format!("machine {machine} was lost before it reported; see \"fleetctl why {unit}\"");
        return ended(Progress::Failed, &reason);
    }

    let required_state = match step.action {
        Action::Move | Action::Evict => DesiredState::Loaded,
        _ => DesiredState::Launched,
    };
    // A unit that was stopped or destroyed meanwhile supersedes its step. A drain only needs the
    // unit to be gone from its machine, and a restore then has no start to wait for.
    let unit = match cluster.units.get(&step.unit) {
        Some(unit) if unit.desired >= required_state => unit,
        _ if step.action == Action::Evict
            && drain::lingers(observer, &operation.subject, &step.unit)
            && !observer.is_removed(&step.unit) =>
        {
            return None;
        }
        _ if matches!(step.action, Action::Evict | Action::AwaitReady) => {
            return ended(Progress::Done, "");
        }
        Some(Unit { desired, .. }) => {
            return ended(
                Progress::Superseded,
                &format!("another client set its desired state to {desired}"),
            );
        }
        None => return ended(Progress::Superseded, "it no longer exists"),
    };
    let verdict = match (step.action, &step.machine) {
        (Action::Evict, _) => drain::judge(observer, &operation.subject, unit),
        (Action::Move, _) if cluster.move_requests.contains_key(&unit.name) => return None,
        (Action::Move, Some(to)) => match missed_move(observer, unit, to, operation.since) {
            Some((progress, reason)) => return ended(progress, &reason),
            None if operation.kind == Kind::Move => observer.judge_arrival(unit, Duration::ZERO),
            None => observer.judge(unit, Duration::ZERO),
        },
        (Action::AwaitReady, _)
            if unit
                .requirements
                .iter()
                .any(|requirements| requirements.is_job) =>
        {
            Verdict::Healthy
        }
        _ => {
            let file = &cluster.files.get(&unit.hash)?.file;
            let settle_time = UpdatePolicy::from_unit_file(&unit.name, file).settle_time;
            match step.action {
                Action::AwaitReady => observer.judge_arrival(unit, settle_time.min(REPORT_DELAY)),
                _ => observer.judge(unit, settle_time),
            }
        }
    };
    let mut has_lasted = |time| observer.has_come(operation.since.saturating_add(time));
    let (progress, failure) = match verdict {
        Verdict::Unsettled => return None,
        _ if step.action == Action::AwaitReady && !has_lasted(REPORT_DELAY) => return None,
        Verdict::Healthy => {
            return match skip_after_move(observer, step) {
                Some(reason) => ended(Progress::Skipped, &reason),
                None => ended(Progress::Done, ""),
            };
        }
        Verdict::Pending(_) if !has_lasted(operation.pending_timeout) => return None,
        Verdict::Pending(failure) => (Progress::Pending, failure),
        Verdict::Failed(failure) => (Progress::Failed, failure),
    };
    let destination = step
        .machine
        .as_ref()
        .filter(|_| step.action == Action::Move);
    let machine = failure.machine.as_ref().or(destination);
    Some(ended(progress, &failure.reason)?.on(machine))
}

/// Returns the unmet condition for which systemd has skipped a moved unit on its new machine.
fn skip_after_move(observer: &Observer<'_>, step: &Step) -> Option<String> {
    let to = step
        .machine
        .as_ref()
        .filter(|_| step.action == Action::Move)?;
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
    (target != Some(to)).then(|| {
        let budget = DisruptionBudget::new(observer.cluster);
        let wait =
            target.and_then(|machine| budget.may_stop(machine, &[&unit.name], Cause::Move).err());
        let reason = wait.map(|wait| {
            format!("it must wait for {wait}; \"fleetctl move --force\" does not wait")
        });
        (Progress::Refused, reason.unwrap_or_default())
    })
}

fn outcome_of(attempt: &FailedAttempt) -> (Progress, String) {
    match Ending::unmet(&attempt.condition) {
        _ if attempt.condition.is_empty() => {
            (Progress::Failed, "the leader has rescheduled it".to_owned())
        }
        skip @ Ending::Skipped(_) => (Progress::Skipped, skip.explanation()),
        failure => (Progress::Failed, failure.explanation()),
    }
}
