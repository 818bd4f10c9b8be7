//! Carries out the steps of `scale` and `rebalance`, and ends the pacing of a drain at its deadline.
//!
//! The units are judged as in a deployment. A step begins when the earlier ones have succeeded, so a
//! failed start removes no instance, and a failed move is the last one.

use std::time::Duration;

use model::event::Event;
use model::operation::{Action, Operation, OperationWrite, Progress, RecordWrite, State, Step};
use model::requirements::UpdatePolicy;
use model::{Cluster, DesiredState, Ending, FailedAttempt, MachineId, Unit};
use scheduler::PlanContext;

use crate::observe::{Memory, Observer, Verdict};

/// How long the record of an operation outlasts it.
const RETENTION: Duration = Duration::from_secs(86_400);

/// How many units one write destroys. A transaction is limited.
const MAX_REMOVALS: usize = 40;

/// Each write has the whole record, so it waits until one in so many open steps has its outcome.
const OPEN_STEPS_PER_OUTCOME: usize = 50;

/// The outcome of a step, with its reason.
type Outcome = (Progress, String);

/// Plans the steps of all operations.
#[derive(Debug, Default)]
pub struct OperationPlanner {
    memory: Memory,
}

/// What to write now, and when to plan again.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OperationPlan {
    /// At most one write for each operation.
    pub writes: Vec<OperationWrite>,
    /// The machines whose drains have reached their deadlines.
    pub overdue_drains: Vec<MachineId>,
    /// When to plan again even if no record changes.
    pub replan_at: Option<Duration>,
}

impl OperationPlanner {
    /// Plans the next steps.
    pub fn plan(&mut self, cluster: &Cluster, context: &PlanContext) -> OperationPlan {
        let now = context.now;
        let mut observer = Observer::new(cluster, context, &mut self.memory);
        let (mut plan, mut times) = (OperationPlan::default(), Vec::new());
        for (subject, operation) in &cluster.operations {
            if operation.is_running() {
                times.push(operation.since.saturating_add(operation.pending_timeout));
                plan.writes
                    .extend(advance(&mut observer, subject, operation));
            } else if now.saturating_sub(operation.since) >= RETENTION {
                plan.writes
                    .push(write(subject, operation, RecordWrite::Delete));
            }
        }
        for (machine, cordon) in &cluster.cordons {
            match cordon.deadline {
                Some(deadline) if deadline <= now => plan.overdue_drains.push(machine.clone()),
                deadline => times.extend(deadline),
            }
        }
        let times = times.into_iter().filter(|time| *time > now);
        plan.replan_at = times.chain(observer.finish()).min();
        plan
    }

    /// Cancels the operations that restored records show as running: a restore must move and destroy
    /// no unit.
    pub fn abandon(cluster: &Cluster, now: Duration) -> OperationPlan {
        let running = cluster.operations.iter().filter(|(_, it)| it.is_running());
        let writes = running.map(|(subject, stored)| {
            let mut operation = stored.clone();
            operation.cancel("the cluster's records were restored".to_owned(), now);
            write(subject, stored, RecordWrite::Put(operation))
        });
        OperationPlan {
            writes: writes.collect(),
            ..OperationPlan::default()
        }
    }
}

fn write(subject: &str, stored: &Operation, record: RecordWrite) -> OperationWrite {
    OperationWrite {
        subject: subject.to_owned(),
        revision: stored.revision,
        record,
        ..OperationWrite::default()
    }
}

fn advance(
    observer: &mut Observer<'_>,
    subject: &str,
    stored: &Operation,
) -> Option<OperationWrite> {
    let (mut outcomes, mut open) = (Vec::new(), 0);
    let steps = stored.steps.iter().enumerate();
    for (index, step) in steps.filter(|(_, it)| it.progress == Progress::InProgress) {
        match judge(observer, stored, step) {
            Some(outcome) => outcomes.push((index, outcome)),
            None => open += 1,
        }
    }
    if outcomes.len() * OPEN_STEPS_PER_OUTCOME < open {
        return None;
    }
    let mut operation = stored.clone();
    for (index, outcome) in outcomes {
        let step = &mut operation.steps[index];
        (step.progress, step.reason) = outcome;
    }
    operation.limit_reasons();
    let mut next = write(subject, stored, RecordWrite::Keep);
    if open == 0 {
        begin_next_step(observer.cluster, observer.now(), &mut operation, &mut next);
    }
    if operation != *stored {
        next.record = RecordWrite::Put(operation);
    }
    Some(next)
}

/// Continues an operation that has no step in progress, or ends it.
fn begin_next_step(
    cluster: &Cluster,
    now: Duration,
    operation: &mut Operation,
    next: &mut OperationWrite,
) {
    let steps = &mut operation.steps;
    if steps.iter().any(|step| step.progress.is_failure()) {
        (operation.state, operation.since) = (State::Failed, now);
        return;
    }
    let mut waiting = Vec::from_iter(
        steps
            .iter_mut()
            .filter(|it| it.progress == Progress::Waiting),
    );
    if let Some(step) = waiting.first_mut().filter(|it| it.action == Action::Move) {
        (step.progress, operation.since) = (Progress::InProgress, now);
        // the unit may have followed another one, or may be gone
        let present = cluster.targets.get(&step.unit);
        if let Some(machine) = step
            .machine
            .as_ref()
            .filter(|to| present.is_some_and(|it| it != *to))
        {
            next.move_request = Some((step.unit.clone(), machine.clone()));
            let event = Event::requested(&step.unit, "move", &operation.author);
            next.events.push(event.on_machine(machine));
        }
        return;
    }
    let deployment = cluster.latest_deployment_of(&next.subject);
    if !waiting.is_empty() && deployment != operation.deployment {
        return operation.cancel("a later deployment has replaced it".to_owned(), now);
    }
    let remaining = waiting.iter().map(|step| &step.unit);
    let mut remaining = remaining.filter(|unit| cluster.units.contains_key(*unit));
    next.removals = remaining.by_ref().take(MAX_REMOVALS).cloned().collect();
    if remaining.next().is_none() {
        for step in waiting {
            step.progress = Progress::Done;
        }
        (operation.state, operation.since) = (State::Succeeded, now);
    }
}

/// Returns the outcome of a step in progress, once it has one.
fn judge(observer: &mut Observer<'_>, operation: &Operation, step: &Step) -> Option<Outcome> {
    let cluster = observer.cluster;
    let superseded = |reason: String| Some((Progress::Superseded, reason));
    let Some(unit) = cluster.units.get(&step.unit) else {
        return superseded("it no longer exists".to_owned());
    };
    let least = match step.action {
        Action::Move => DesiredState::Loaded,
        _ => DesiredState::Launched,
    };
    if unit.desired < least {
        return superseded(format!(
            "another client set its desired state to {}",
            unit.desired
        ));
    }
    let settle_time = match &step.machine {
        Some(_) if cluster.move_requests.contains_key(&unit.name) => return None,
        Some(machine) => {
            if let Some(attempt) = attempt_since(cluster, unit, machine, operation.since) {
                return Some(outcome_of(attempt));
            }
            if cluster.targets.get(&unit.name) != Some(machine) {
                return Some((Progress::Refused, String::new()));
            }
            Duration::ZERO
        }
        None => {
            let file = &cluster.files.get(&unit.hash)?.file;
            UpdatePolicy::from_unit_file(&unit.name, file).settle_time
        }
    };
    let may_wait = observer.now() < operation.since.saturating_add(operation.pending_timeout);
    match observer.judge(unit, settle_time) {
        Verdict::Unsettled => None,
        Verdict::Pending(_) if may_wait => None,
        Verdict::Pending(failure) => Some((Progress::Pending, failure.reason)),
        Verdict::Failed(failure) => Some((Progress::Failed, failure.reason)),
        Verdict::Healthy => Some((Progress::Done, String::new())),
    }
}

/// A machine that does not run a unit may have it for milliseconds. The record of that attempt lasts.
fn attempt_since<'a>(
    cluster: &'a Cluster,
    unit: &Unit,
    machine: &MachineId,
    since: Duration,
) -> Option<&'a FailedAttempt> {
    let attempt = cluster.reschedules.get(&unit.name)?.attempts.get(machine);
    attempt.filter(|attempt| attempt.at >= since)
}

fn outcome_of(attempt: &FailedAttempt) -> Outcome {
    match Ending::unmet(&attempt.condition) {
        _ if attempt.condition.is_empty() => {
            (Progress::Failed, "the leader has rescheduled it".to_owned())
        }
        skip @ Ending::Skipped(_) => (Progress::Skipped, skip.explanation()),
        failure => (Progress::Failed, failure.explanation()),
    }
}
