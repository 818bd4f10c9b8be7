//! Decides which of the steps that the units need are taken now, and why the others wait.
//!
//! Changes to unit files are made in a *batch*, which needs at most one reload of systemd. A
//! machine has one batch at a time. The *basis* says how far the machine may trust its schedule;
//! see [`Basis`].
//!
//! `draft.has_come(time)` and `draft.ask(..)` have side effects: the first requests another plan at
//! that time, and the second sends a question whose answer a later plan gets.

mod draft;
mod fetch;
mod start;
mod stop;
mod unhealthy;
mod withdraw;

use std::cell::LazyCell;
use std::time::Duration;

use model::Kind;
use model::run::Stamp;
use unitfile::UnitName;

use crate::claim::Claim;
use crate::failure::Failure;
use crate::inquiry::Question;
use crate::intent::{Basis, Intent};
use crate::late_dependencies;
use crate::need::{Change, Need, StopReason, need, triggered_units};
use crate::plan::Action;
use crate::running_jobs::running_jobs;
use crate::state::State;
use crate::unit::Unit;
use crate::unit::attempt::Operation;
use crate::unit::launch::Crash;
use crate::unit::reload::InPlace;
use crate::wait::Wait;
use draft::Draft;
use start::{Gate, SocketService, Stopping};
use withdraw::Servers;

/// A unit with the step that it needs.
struct Step<'a> {
    name: &'a UnitName,
    unit: &'a Unit,
    need: Need,
    /// Whether a socket or path unit starts it again as soon as it is down.
    is_triggered: bool,
}

/// Plans fetches, stops, file changes and starts. The stops precede the file changes, because a
/// unit is not prepared for its start while a conflicting unit or a dependency is stopping.
pub(crate) fn decide(state: &State, now: Duration) -> Draft<'_> {
    let mut draft = Draft::new(state, now);
    for (name, note) in &state.notes {
        draft.act(name, Action::Note(*note));
    }
    let triggered = triggered_units(&state.units);
    let step = |(name, unit)| {
        let is_triggered = triggered.contains(name);
        let need = need(unit, is_triggered)?;
        Some(Step {
            name,
            unit,
            need,
            is_triggered,
        })
    };
    let steps: Vec<Step<'_>> = state.units.iter().filter_map(step).collect();
    let mut due: Vec<&Step<'_>> = steps
        .iter()
        .filter(|step| is_due(&mut draft, step))
        .collect();
    fetch::fetch_versions(&mut draft, &steps, &due);
    fetch::postpone_removals(&mut draft, &mut due);
    let stopping = stop_units(&mut draft, &due);
    withdraw::keep_withdrawn(&mut draft);
    let has_next_batch = change_files(&mut draft, &steps, &due, &stopping);
    start_units(&mut draft, &due, has_next_batch);
    keep_start_waits(&mut draft, &steps);
    if state.basis.is_schedule() {
        watch_failures(&mut draft);
        unhealthy::restart_unhealthy(&mut draft);
    }
    draft.plan.is_final = is_final(&mut draft);
    draft
}

/// Whether the unit's latest attempt and the basis of its intent allow the step.
fn is_due(
    draft: &mut Draft<'_>,
    Step {
        name, unit, need, ..
    }: &Step<'_>,
) -> bool {
    let (attempt, basis) = (&unit.attempt, draft.state.basis);
    if attempt.operation.is_some() {
        return attempt.operation == Some(Operation::ReadyToStart);
    }
    // a machine that leaves, or has booted without the cluster, tries each step only once
    let is_last_attempt = attempt.failure.is_some() && !basis.is_schedule();
    if is_last_attempt || !attempt.next_at().is_some_and(|time| draft.has_come(time)) {
        if let Some(wait) = attempt.failure.as_ref().and_then(Failure::wait) {
            draft.wait(name, wait.clone());
        }
        return false;
    }
    let is_allowed = match basis {
        _ if matches!(need, Need::Stop(StopReason::LostClaim)) => true,
        Basis::Confirmed | Basis::Leaving(_) => true,
        Basis::Unconfirmed | Basis::Alone => !need.is_disruptive(unit),
        Basis::Outdated => false,
    };
    if !is_allowed {
        draft.wait(name, Wait::Confirmation);
    }
    is_allowed
}

/// Plans the stops. Returns the units that are up, although they must not be.
fn stop_units<'a>(draft: &mut Draft<'a>, due: &[&Step<'a>]) -> Stopping<'a> {
    let units = &draft.state.units;
    let jobs = LazyCell::new(|| running_jobs(units));
    let servers = LazyCell::new(|| Servers::of(units));
    let mut stopping = Stopping::default();
    for Step {
        name,
        unit,
        need,
        is_triggered,
    } in due
    {
        let Need::Stop(reason) = *need else {
            continue;
        };
        if let Some(wait) = stop::stop_wait(draft, &jobs, &servers, name, unit, reason) {
            draft.wait(name, wait);
            continue;
        }
        let is_order = matches!(reason, StopReason::Stopped | StopReason::Restarted);
        let may_return = is_order && *is_triggered;
        draft.act(name, Action::Stop { may_return });
        if reason != StopReason::Removed {
            stopping.staying.insert(name);
        }
    }
    for (name, unit) in units.iter().filter(|(_, unit)| unit.may_be_up()) {
        if unit.goal.intent == Intent::Remove {
            stopping
                .removed
                .extend(unit.spec().map(|spec| (name, spec)));
        } else if unit.phase.is_stopping() {
            stopping.staying.insert(name);
        }
    }
    stopping
}

/// The units that the next batch may include, or must wait for.
#[derive(Default)]
struct BatchCandidates<'a> {
    changes: Vec<DueChange<'a>>,
    /// The units whose files are to be removed, sorted by name.
    removals: Vec<&'a UnitName>,
    /// The units that await their file or an answer from the records.
    in_lookup: Vec<&'a Unit>,
}

struct DueChange<'a> {
    name: &'a UnitName,
    unit: &'a Unit,
    change: &'a Change,
    /// Whether the batch also prepares the unit's start.
    may_start: bool,
}

/// Plans the lookups of units, and the next batch. Returns whether further units are about to
/// become ready for their start.
fn change_files(
    draft: &mut Draft<'_>,
    steps: &[Step<'_>],
    due: &[&Step<'_>],
    stopping: &Stopping<'_>,
) -> bool {
    let candidates = collect_candidates(draft, steps, due, stopping);
    let has_batch = draft.state.units.values().any(is_in_batch);
    if !has_batch {
        begin_batch(draft, &candidates);
    }
    are_starts_coming(draft.state, &candidates)
}

/// Collects the candidates for a batch, and plans the lookups, reloads and waits of the due units.
fn collect_candidates<'a>(
    draft: &mut Draft<'_>,
    steps: &[Step<'a>],
    due: &[&'a Step<'_>],
    stopping: &Stopping<'_>,
) -> BatchCandidates<'a> {
    let mut candidates = BatchCandidates::default();
    for step in steps {
        if matches!(step.unit.attempt.operation, Some(Operation::Prepare(_))) {
            candidates.in_lookup.push(step.unit);
        }
    }
    for &step in due {
        let (name, unit) = (step.name, step.unit);
        match &step.need {
            Need::Prepare(hash) => {
                draft.act(name, Action::Prepare(*hash));
                candidates.in_lookup.push(unit);
            }
            Need::RemoveFile if stop::keeps_file(draft, name) => {
                draft.wait(name, Wait::OthersStopping)
            }
            Need::RemoveFile => candidates.removals.push(name),
            Need::Change(change) => {
                let mut may_start = false;
                if change.start {
                    match start::gate(draft, stopping, name) {
                        Gate::Open => may_start = true,
                        Gate::Closed(wait) => draft.wait(name, wait),
                        Gate::Undecided => {
                            candidates.in_lookup.push(unit);
                            continue;
                        }
                    }
                }
                candidates.changes.push(DueChange {
                    name,
                    unit,
                    change,
                    may_start,
                });
            }
            Need::Reload => draft.act(name, Action::ReloadUnit),
            Need::Fetch(_) | Need::Stop(_) | Need::Start => {}
        }
    }
    candidates.in_lookup.retain(|unit| may_delay_others(unit));
    candidates
}

/// Plans the actions of the next batch.
///
/// Units that became due together are in one batch, so that systemd finds the files of all and can
/// order their starts. If `web` and `db` are assigned together, `web` waits while the file of `db`
/// is being read. It does not wait for a unit that became due later.
fn begin_batch(draft: &mut Draft<'_>, candidates: &BatchCandidates<'_>) {
    let removals = &candidates.removals;
    for name in removals {
        let is_referenced = name.is_template() && is_referenced(draft.state, name, removals);
        draft.act(name, Action::RemoveFile { is_referenced });
    }
    let in_lookup = candidates.in_lookup.iter();
    let oldest_lookup = in_lookup.map(|unit| unit.goal.due_since).min();
    for due in &candidates.changes {
        if oldest_lookup.is_none_or(|oldest| due.unit.goal.due_since < oldest) {
            change_unit(draft, due.name, due.unit, due.change, due.may_start);
        }
    }
}

/// Whether the present batch or a later one is about to make a unit ready for its start.
fn are_starts_coming(state: &State, candidates: &BatchCandidates<'_>) -> bool {
    let is_awaited = |unit: &Unit| unit.goal.intent.is_run() && may_delay_others(unit);
    let mut units = state.units.values();
    let mut changes = candidates.changes.iter();
    units.any(|unit| is_in_batch(unit) && is_awaited(unit))
        || changes.any(|due| due.may_start && is_awaited(due.unit))
        || candidates.in_lookup.iter().copied().any(is_awaited)
}

/// Whether other units may wait for this one. They do not if it waits itself, or has failed.
fn may_delay_others(unit: &Unit) -> bool {
    unit.wait.is_none() && unit.attempt.failure.is_none()
}

fn is_in_batch(unit: &Unit) -> bool {
    matches!(unit.attempt.operation, Some(Operation::Change { .. }))
}

/// Whether a unit that stays on the machine refers to a template.
fn is_referenced(state: &State, template: &UnitName, removals: &[&UnitName]) -> bool {
    let stays = |name: &UnitName| !name.is_template() && removals.binary_search(&name).is_err();
    let staying = state.units.iter().filter(|(name, _)| stays(name));
    let mut specs = staying.filter_map(|(_, unit)| unit.spec());
    specs.any(|spec| spec.refers_to_template(template))
}

/// Adds the actions of one unit to the batch. With `may_start`, they also prepare its start.
fn change_unit(
    draft: &mut Draft<'_>,
    name: &UnitName,
    unit: &Unit,
    change: &Change,
    may_start: bool,
) {
    let start = unit
        .starting_version()
        .zip(unit.goal.intent.to_run(unit.orders.latest));
    let start = start.filter(|_| may_start);
    match &change.write {
        Some(version) => draft.act(name, Action::WriteFile(version.clone())),
        None if may_start => draft.act(name, Action::CheckFile),
        None => {}
    }
    if let Some(in_place) = change.in_place {
        let must_reload = in_place == InPlace::Reload;
        draft.act(name, Action::KeepRunning { must_reload });
    }
    if let Some((version, assignment)) = &start
        && let Some(claim) = Claim::of_fenced(version)
    {
        draft.act(name, Action::Claim(claim, assignment.clone()));
    }
    if unit.origin.is_outdated {
        draft.act(name, Action::Reload);
    }
    if change.restart && (may_start || change.write.is_some() || unit.origin.is_outdated) {
        draft.act(name, Action::Restart);
    }
    if let Some((version, assignment)) = start {
        if version.spec.stamp == Some(Stamp::Harmful) {
            draft.act(name, Action::RemoveStamp);
        }
        let runs_once = version.spec.runs_once() && !draft.interval_timers.contains_key(name);
        let has_history = runs_once || version.spec.has_shared_stamp();
        if has_history && draft.state.basis != Basis::Alone {
            draft.act(name, Action::Resume(version.clone(), assignment));
        }
        draft.starts.insert(name.clone());
    }
}

fn start_units(draft: &mut Draft<'_>, due: &[&Step<'_>], has_next_batch: bool) {
    let units = &draft.state.units;
    let postponed = LazyCell::new(|| start::services_of_starting_sockets(units));
    let is_ready =
        |step: &&&Step<'_>| matches!(step.need, Need::Start) && !postponed.contains(step.name);
    // Postpone the starts until the last batch if a job is among them. A large change of the
    // schedule arrives in parts, and systemd would run the job again for each later part with a
    // unit that requires it.
    let has_job = due.iter().filter(is_ready).any(|step| {
        let spec = step.unit.spec();
        spec.is_some_and(|spec| spec.kind == Kind::Job { remains: false })
    });
    if has_job && has_next_batch {
        return;
    }
    for step in due.iter().filter(is_ready) {
        match start::socket_service(draft, step.name, step.unit) {
            SocketService::Clear => draft.act(step.name, Action::Start),
            SocketService::InTheWay(_) if draft.state.basis != Basis::Confirmed => {
                draft.wait(step.name, Wait::Confirmation);
            }
            SocketService::InTheWay(service) => {
                draft.act(service, Action::Stop { may_return: false });
            }
            SocketService::Changing => {}
        }
    }
}

/// Lets a unit that has waited count as waiting until systemd has accepted its start.
fn keep_start_waits(draft: &mut Draft<'_>, steps: &[Step<'_>]) {
    for Step { name, unit, .. } in steps.iter().filter(|step| step.need.is_start()) {
        let previous = unit.wait.as_ref().filter(|wait| wait.delays_start());
        let is_replaced = draft.plan.waits.get(*name).is_some_and(Wait::delays_start);
        if let Some(wait) = previous.filter(|_| !is_replaced) {
            draft.wait(name, wait.clone());
        }
    }
}

/// Asks for the reasons of new crashes and for the readiness of awaited services, and has the next
/// plan made when a retry is due. `has_come` is called only to set that time.
fn watch_failures(draft: &mut Draft<'_>) {
    for (name, unit) in &draft.state.units {
        if let (Crash::Noticed, Some(started)) = (&unit.launch.crash, unit.launch.at) {
            draft.act(name, Action::ExplainCrash(started.unix));
        }
        if let Some(time) = unit.restart_backoff.restart_at() {
            draft.has_come(time);
        }
        let tries_again = unit.awaited_dependency().is_some() || unit.is_down_for_address();
        if let Some(time) = unit.launch.next_try().filter(|_| tries_again) {
            draft.has_come(time);
        }
        for service in late_dependencies::awaited(unit, draft.state.basis, draft.now) {
            draft.ask(service, Question::ReadySince);
        }
    }
}

/// Whether the machine has come as far as it can: nothing is in progress or awaited, or the
/// deadline of its departure has passed and no files are being changed.
fn is_final(draft: &mut Draft<'_>) -> bool {
    let (units, plan) = (&draft.state.units, &draft.plan);
    let is_idle = units.values().all(|unit| unit.attempt.operation.is_none());
    // a note has no result, so no further plan would follow it
    let mut actions = plan.actions.iter();
    let only_notes = actions.all(|(_, action)| matches!(action, Action::Note(_)));
    if is_idle && only_notes && plan.wake_at.is_none() && draft.topics.is_empty() {
        return true;
    }
    let removes = |(_, action): &(UnitName, Action)| matches!(action, Action::RemoveFile { .. });
    let removes_files = plan.actions.iter().any(removes) || units.values().any(is_in_batch);
    let departure = draft.state.departure;
    departure.is_some_and(|departure| draft.has_come(departure.deadline)) && !removes_files
}
