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
    let cluster = observer.cluster;
    if let Some(reason) = stored.cancel_request()
        && check_cancellable(cluster, stored).is_ok()
    {
        return Some(cancel(cluster, stored.clone(), reason, observer.now()));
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
    // a batch of removals that is not the last one leaves the operation unchanged
    (edit != Edit::default()).then(|| edit.of(stored, RecordWrite::Keep))
}

/// Continues an operation that has no step in progress, or ends it.
fn begin_next_step(observer: &mut Observer<'_>, operation: &mut Operation, edit: &mut Edit) {
    let (cluster, now) = (observer.cluster, observer.now());
    let has_failed = operation
        .steps
        .iter()
        .any(|step| step.progress.is_failure());
    if has_failed {
        (operation.state, operation.since) = (Phase::Failed, now);
        return;
    }
    let mut steps = operation.steps.iter_mut();
    let Some(step) = steps.find(|step| step.progress == Progress::Waiting) else {
        (operation.state, operation.since) = (Phase::Succeeded, now);
        return;
    };
    match step.action {
        Action::Remove => {
            remove_instances(cluster, operation, edit, now);
            return;
        }
        Action::Replace if !is_within_budget(observer, step) => return,
        Action::Move => request_move(cluster, step, &operation.author, edit),
        _ => {}
    }
    (step.progress, operation.since) = (Progress::InProgress, now);
}

/// Asks the scheduler for the move of a step, if it is still needed. The unit may have moved
/// together with the unit of an earlier step, or may be gone.
fn request_move(cluster: &Cluster, step: &Step, author: &str, edit: &mut Edit) {
    if let Some(from) = cluster.targets.get(&step.unit)
        && let Some(to) = &step.machine
        && from != to
    {
        edit.moves.insert(step.unit.clone(), Some(to.clone()));
        let event = Event::requested(&step.unit, "move", author);
        edit.events.push(event.on_machine(to));
    }
}

/// Whether the unit of a step may stop now. Like an update, the step goes ahead when the other
/// instances stay down, because it may be what repairs them.
fn is_within_budget(observer: &mut Observer<'_>, Step { unit, .. }: &Step) -> bool {
    let machine = observer.cluster.targets.get(unit);
    machine.is_none_or(|machine| observer.admit(machine, unit, Cause::Restore))
}

/// Destroys the surplus instances at the end of `scale`, at most [`MAX_REMOVALS`] in one call. All
/// their steps stay `Waiting` until the last batch, which ends the operation.
///
/// A later request cancels the operation instead: after scaling to 2 and then to 5, `web@3` stays.
fn remove_instances(cluster: &Cluster, operation: &mut Operation, edit: &mut Edit, now: Duration) {
    if cluster.latest_deployment_of(&operation.subject) != operation.deployment {
        operation.cancel("a later deployment has replaced it".to_owned(), now);
        return;
    }
    if has_later_scale(cluster, operation) {
        operation.cancel("a later request has replaced it".to_owned(), now);
        return;
    }
    let steps = operation.steps.iter_mut();
    let removals = Vec::from_iter(steps.filter(|step| step.action == Action::Remove));
    let units = removals.iter().map(|step| step.unit.clone());
    let existing = Vec::from_iter(units.filter(|unit| cluster.units.contains_key(unit)));
    let is_last_batch = existing.len() <= MAX_REMOVALS;
    for unit in existing.into_iter().take(MAX_REMOVALS) {
        edit.units.insert(unit, None);
    }
    if is_last_batch {
        for step in removals {
            step.progress = Progress::Done;
        }
        (operation.state, operation.since) = (Phase::Succeeded, now);
    }
}

/// Whether the same service was scaled again. An operation that is stored under its subject instead
/// of a number has no place in that order.
fn has_later_scale(cluster: &Cluster, operation: &Operation) -> bool {
    let is_numbered = operation.number > 0;
    is_numbered
        && cluster.operations.values().any(|other| {
            other.kind == Kind::Scale
                && other.subject == operation.subject
                && other.number > operation.number
        })
}

/// Fails with the reason if it is too late to cancel an operation.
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
        // the subject of a drain is its machine
        let is_on_drained_machine =
            target.is_some_and(|machine| machine.as_str() == operation.subject);
        match step.action {
            Action::Move if requested == step.machine.as_ref() => {
                edit.moves.insert(step.unit.clone(), None);
                step.progress = Progress::Waiting;
            }
            Action::Evict if is_on_drained_machine => step.progress = Progress::Waiting,
            _ => {}
        }
    }
    operation.cancel(reason, now);
    edit.putting(&operation)
}
