//! Takes an operation through its steps.
//!
//! A step begins when the earlier ones have succeeded, so a failed start removes no instance, and a
//! failed move is the last one.

use std::time::Duration;

use disruption_budget::Cause;
use model::event::Event;
use model::operation::{Action, Edit, Kind, Operation, RecordWrite, Step};
use model::{Cluster, Phase, Progress};

use super::drain;
use super::judge::judge;
use crate::observe::Observer;

/// How many units one write destroys. A transaction is limited.
const MAX_REMOVALS: usize = 40;

/// Outcomes are collected until there is one for every so many open steps, because each write
/// contains the whole record. With 500 open steps, a write needs 10 outcomes.
const OPEN_STEPS_PER_OUTCOME: usize = 50;

/// Returns what to write for an operation: its cancellation, or the outcomes of the steps in
/// progress. When no step remains open, the next one begins.
pub(super) fn advance(observer: &mut Observer<'_>, stored: &Operation) -> Option<Edit> {
    if let Some(reason) = stored
        .cancel_request()
        .filter(|_| check_cancellable(observer.cluster, stored).is_ok())
    {
        return Some(cancel(
            observer.cluster,
            stored.clone(),
            reason,
            observer.now(),
        ));
    }
    let (mut outcomes, mut open) = (Vec::new(), Vec::new());
    let steps = stored.steps.iter().enumerate();
    for (index, step) in steps.filter(|(_, step)| step.progress == Progress::InProgress) {
        match judge(observer, stored, step) {
            Some(outcome) => outcomes.push((index, outcome)),
            None => open.push((index, step)),
        }
    }
    if let Some(refused) = drain::give_up(observer, &open) {
        outcomes.extend(refused);
        open.clear();
    }
    if outcomes.len() * OPEN_STEPS_PER_OUTCOME < open.len() {
        return None;
    }

    let (mut operation, mut edit) = (stored.clone(), Edit::default());
    for (index, outcome) in outcomes {
        operation.steps[index] = outcome;
    }
    operation.limit_reasons();
    if open.is_empty() {
        begin_next_step(observer, &mut operation, &mut edit);
    }
    if operation != *stored {
        return Some(edit.putting(&operation));
    }
    (edit != Edit::default()).then(|| edit.of(stored, RecordWrite::Keep))
}

/// Continues an operation that has no step in progress, or ends it.
fn begin_next_step(observer: &mut Observer<'_>, operation: &mut Operation, edit: &mut Edit) {
    let (cluster, now) = (observer.cluster, observer.now());
    let has_failed = operation
        .steps
        .iter()
        .any(|step| step.progress.is_failure());
    let next = operation
        .steps
        .iter_mut()
        .find(|step| step.progress == Progress::Waiting);
    let Some(step) = next.filter(|_| !has_failed) else {
        operation.state = if has_failed {
            Phase::Failed
        } else {
            Phase::Succeeded
        };
        operation.since = now;
        return;
    };
    match step.action {
        Action::Remove => return remove_instances(cluster, operation, edit, now),
        Action::Replace if !is_within_budget(observer, step) => return,
        Action::Move => {
            // request the move only if it is still needed: the unit may have followed another one,
            // or may be gone
            let present = cluster.targets.get(&step.unit);
            if let Some(machine) = step
                .machine
                .as_ref()
                .filter(|to| present.is_some_and(|from| from != *to))
            {
                edit.moves.insert(step.unit.clone(), Some(machine.clone()));
                let event = Event::requested(&step.unit, "move", &operation.author);
                edit.events.push(event.on_machine(machine));
            }
        }
        _ => {}
    }
    (step.progress, operation.since) = (Progress::InProgress, now);
}

/// Whether the unit of a step may stop now. Like an update, the step goes ahead when the other
/// instances stay down, because it may be what repairs them.
fn is_within_budget(observer: &mut Observer<'_>, Step { unit, .. }: &Step) -> bool {
    let machine = observer.cluster.targets.get(unit);
    machine.is_none_or(|machine| observer.admit(machine, unit, Cause::Restore))
}

/// Destroys the surplus instances at the end of `scale`. If a later request exists, it may need
/// them, so the operation is cancelled instead.
fn remove_instances(cluster: &Cluster, operation: &mut Operation, edit: &mut Edit, now: Duration) {
    if cluster.latest_deployment_of(&operation.subject) != operation.deployment {
        return operation.cancel("a later deployment has replaced it".to_owned(), now);
    }
    let mut rivals = cluster
        .operations
        .values()
        .filter(|other| other.kind == Kind::Scale);
    if operation.number > 0
        && rivals.any(|other| other.subject == operation.subject && other.number > operation.number)
    {
        return operation.cancel("a later request has replaced it".to_owned(), now);
    }
    let removals = Vec::from_iter(
        operation
            .steps
            .iter_mut()
            .filter(|step| step.action == Action::Remove),
    );
    let mut remaining = removals
        .iter()
        .filter(|step| cluster.units.contains_key(&step.unit));
    edit.units.extend(
        remaining
            .by_ref()
            .take(MAX_REMOVALS)
            .map(|step| (step.unit.clone(), None)),
    );
    if remaining.next().is_none() {
        for step in removals {
            step.progress = Progress::Done;
        }
        (operation.state, operation.since) = (Phase::Succeeded, now);
    }
}

/// Says why a cancellation would stop nothing.
pub(super) fn check_cancellable(
    cluster: &Cluster,
    operation: &Operation,
) -> Result<(), &'static str> {
    let is_on_its_way = |step: &Step| {
        step.machine.is_some() && cluster.targets.get(&step.unit) == step.machine.as_ref()
    };
    if operation.begun_replacement().is_some() {
        Err("it has begun to replace the data")
    } else if operation.kind == Kind::Move && operation.steps.iter().all(is_on_its_way) {
        Err("the unit is on its way; another \"fleetctl move\" sends it back")
    } else {
        Ok(())
    }
}

/// Takes back what the scheduler has yet to act on. A unit that is on its way continues.
fn cancel(cluster: &Cluster, mut operation: Operation, reason: String, now: Duration) -> Edit {
    let mut edit = drain::cancel(cluster, &operation).unwrap_or_default();
    for step in operation
        .steps
        .iter_mut()
        .filter(|step| step.progress == Progress::InProgress)
    {
        let requested = cluster
            .move_requests
            .get(&step.unit)
            .map(|request| &request.machine);
        let target = cluster.targets.get(&step.unit);
        step.progress = match step.action {
            Action::Move if requested == step.machine.as_ref() => {
                edit.moves.insert(step.unit.clone(), None);
                Progress::Waiting
            }
            Action::Evict
                if target.is_some_and(|machine| machine.as_str() == operation.subject) =>
            {
                Progress::Waiting
            }
            _ => continue,
        };
    }
    operation.cancel(reason, now);
    edit.putting(&operation)
}
