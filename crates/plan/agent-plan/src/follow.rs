//! Updates the agent's state of each unit from the intents and the time. This may make a start due
//! or end an order, but `need` chooses the step that acts on the machine.
//!
//! An *intent* says what must become of a unit here: run, load, remove or keep. An *order* is a
//! request to restart, reload or stop it once. A *note* is written to the disk, so that the agent
//! still knows it after a restart of fleetd.
//!
//! The *basis* says where the intents come from; see [`Basis`]. A *departure* is the time in which
//! the machine stops its units to leave the cluster.
//!
//! `unit.goal` has the intent and the handled start request, while
//! `unit.orders` tracks the orders to restart, reload or stop.

use std::collections::BTreeSet;
use std::time::Duration;

use model::health_peers::Peers;
use model::{HealthStatus, Order, Verb};
use unitfile::UnitName;

use crate::dependents;
use crate::inquiry::{Answer, Question};
use crate::intent::{Basis, Intent, Intents, LeaveLimits};
use crate::late_dependencies;
use crate::need::need;
use crate::phase::Transition;
use crate::plan::Note;
use crate::running_jobs::running_jobs;
use crate::state::{Departure, State};
use crate::unit::attempt::Operation;
use crate::unit::restart_backoff::RestartBackoff;
use crate::unit::{Unit, Units};
use crate::wait::Wait;

/// Brings all units up to date with `intents` and `now`. Each plan begins with this.
pub(crate) fn follow(state: &mut State, intents: &Intents, now: Duration) {
    state.basis = intents.basis;
    for (name, intent) in &intents.units {
        if intent.hash().is_some() && !state.units.contains_key(name) {
            state.units.insert(name.clone(), Unit::default());
        }
    }
    let has_new_units = std::mem::take(&mut state.has_new_units);
    let abandoned = abandoned_templates(&state.units, intents);
    // Update each unit, and forget it once it has no file, no intended version and no operation.
    state.units.retain(|name, unit| {
        if has_new_units {
            unit.attempt.retry_if_unit_was_missing();
        }
        let mut note = |note| state.notes.push((name.clone(), note));
        let intent = if abandoned.contains(name) {
            Intent::Remove
        } else {
            intents.of(name)
        };
        let mut has_changed = follow_intent(unit, intent, intents.basis, now);
        has_changed |= follow_start_request(unit, now, &mut note);
        has_changed |= follow_other_data(unit, now, &mut note);
        has_changed |= follow_stop(unit, intents.basis, &mut note);
        let order = intent.hash().and(intents.orders.get(name).copied());
        has_changed |= follow_order(unit, order, intents.basis, now, &mut note);
        has_changed |= follow_reload(unit, &mut note);
        has_changed |= retry_failed_trigger(unit, now, &mut note);
        if unit.restart_backoff.take_due(now) && unit.goal.intent.is_run() {
            unit.advance(Transition::RestartDue);
            unit.goal.due_since = now;
        }
        has_changed |= unit.notice_failure(now);
        has_changed |= follow_health(unit, now, &mut note);
        let is_needed = unit.file.version().is_some()
            || unit.goal.intent.hash().is_some()
            || unit.attempt.operation.is_some();
        if has_changed || !is_needed {
            state.changed.insert(name.clone());
        }
        is_needed
    });
    dependents::start_again(state, now);
    late_dependencies::start_again(state, now);
    count_unhealthy(state, now);
    if let (Basis::Leaving(limits), None) = (intents.basis, state.departure) {
        state.departure = Some(departure(&state.units, limits, now));
    }
    wait_for_fenced_units(state, now);
}

/// Postpones the end of a departure while a fenced unit stops. The lease ends with the departure, and
/// the guard would then kill the unit before a replica has its last writes.
fn wait_for_fenced_units(state: &mut State, now: Duration) {
    const POSTPONEMENT: Duration = Duration::from_secs(2);
    let is_stopping =
        |unit: &Unit| unit.is_fenced() && unit.may_be_up() && unit.attempt.failure.is_none();
    if let Some(departure) = &mut state.departure
        && state.units.values().any(is_stopping)
    {
        departure.deadline = departure.deadline.max(now + POSTPONEMENT);
    }
}

/// Returns the templates that neither the schedule nor a unit of the machine refers to. A template has no
/// published state, so the leader does not know that it is here, and would never order its removal.
fn abandoned_templates(units: &Units, intents: &Intents) -> BTreeSet<UnitName> {
    let is_unscheduled = |name: &&UnitName| {
        intents.basis == Basis::Confirmed && name.is_template() && intents.of(name) == Intent::Keep
    };
    let is_referenced = |template: &UnitName| {
        let others = units.iter().filter(|(name, _)| *name != template);
        let mut specs = others.filter_map(|(_, unit)| unit.spec());
        specs.any(|spec| spec.refers_to_template(template))
    };
    let unscheduled = units.keys().filter(is_unscheduled);
    unscheduled
        .filter(|name| !is_referenced(name))
        .cloned()
        .collect()
}

/// Takes the present intent. Returns whether the unit's state has changed with it.
fn follow_intent(unit: &mut Unit, intent: Intent, basis: Basis, now: Duration) -> bool {
    let previous = std::mem::replace(&mut unit.goal.intent, intent);
    let mut has_changed = false;
    if intent != previous {
        let is_stop = |hash| previous.is_run() && previous.hash() == Some(hash);
        unit.goal.is_operator_stop = matches!(intent, Intent::Load(hash) if is_stop(hash));
        unit.goal.due_since = now;
        let is_obsolete_wait = |wait: &mut Wait| wait.delays_start() && !intent.is_run();
        let ended_wait = unit.wait.take_if(is_obsolete_wait);
        // the intent changes the published state only if it ends a wait, or if the unit's files are
        // not in place
        has_changed = ended_wait.is_some() || unit.file.present_hash().is_none();
    }
    unit.next_version
        .take_if(|version| Some(version.hash) != intent.hash());
    drop_obsolete_operation(unit, basis);
    if unit.attempt.intent != intent && unit.attempt.failure.is_some() {
        // forget the failure, because the new intent may succeed
        unit.attempt.failure = None;
        has_changed = true;
    }
    has_changed
}

/// Abandons a prepared start or a fetch that is no longer wanted. Other operations run to their end.
fn drop_obsolete_operation(unit: &mut Unit, basis: Basis) {
    let has_other_intent = unit.attempt.intent != unit.goal.intent;
    let must_stop = unit.origin.has_lost_claim && unit.may_be_up();
    let is_obsolete = match unit.attempt.operation {
        Some(Operation::ReadyToStart) => has_other_intent || basis == Basis::Outdated,
        // a fetch may take long, and must not delay a stop or another version
        Some(Operation::Fetch(_)) => has_other_intent || must_stop,
        _ => false,
    };
    if is_obsolete {
        unit.attempt.operation = None;
    }
}

/// Makes another start due if the unit is down and a client has asked for it. Returns whether there
/// was a new request.
///
/// `start_request` is the time at which a client last asked to start the unit although it was
/// launched already, or 0 if no client has. A request is new if it is later than the handled one.
fn follow_start_request(unit: &mut Unit, now: Duration, note: &mut impl FnMut(Note)) -> bool {
    let Intent::Run { start_request, .. } = unit.goal.intent else {
        return false;
    };
    // write no note for a unit without files: the note is one of them, and is removed with them
    if unit.file.version().is_none() {
        return false;
    }
    // `None` until the agent has seen a first value, which it then only records
    let handled = unit.goal.start_request;
    if handled.is_some_and(|handled| start_request <= handled || unit.attempt.is_changing()) {
        return false;
    }
    unit.goal.start_request = Some(start_request);
    let is_down = (!unit.may_be_up() || unit.is_restarting()) && unit.phase.is_launched();
    // start only if an earlier request is known: otherwise this one may be old
    if is_down && handled.is_some() {
        unit.restart_backoff = RestartBackoff::default();
        unit.start_again(now);
        note(Note::NotLaunched);
    }
    if start_request > 0 {
        note(Note::StartRequest(start_request));
    }
    true
}

/// Gives a failed service another start if its volume is being replaced, because it may work with
/// the new data. Returns whether a start has become due.
fn follow_other_data(unit: &mut Unit, now: Duration, note: &mut impl FnMut(Note)) -> bool {
    if unit.attempt.is_changing() || !unit.goal.gets_other_data {
        return false;
    }
    unit.goal.gets_other_data = false;
    let is_service = unit.spec().is_some_and(|spec| !spec.requirements.is_job);
    let has_gone_down = unit.phase.is_launched() && !unit.may_be_up();
    // an `Ending` is a reason other than a failure, such as a clean exit or `systemctl stop`
    let counts_as_failed = has_gone_down && unit.launch.ending.is_none();
    let starts = is_service && counts_as_failed && unit.goal.intent.is_run();
    if starts {
        unit.restart_backoff = RestartBackoff::default();
        unit.start_again(now);
        note(Note::NotLaunched);
    }
    starts
}

/// Gives a socket or path unit one more start if it fails just after the update of its service.
/// Returns whether a start has become due.
fn retry_failed_trigger(unit: &mut Unit, now: Duration, note: &mut impl FnMut(Note)) -> bool {
    if !unit.has_failed() {
        return false;
    }
    let retry_until = unit.retry_until.take();
    let retries = retry_until.is_some_and(|until| now < until);
    if retries {
        unit.start_again(now);
        note(Note::NotLaunched);
    }
    retries
}

/// Takes the latest order, and ends it if it needs no action. Returns whether the unit's state has
/// changed: an order has ended, or a unit without files has got another order.
fn follow_order(
    unit: &mut Unit,
    order: Option<Order>,
    basis: Basis,
    now: Duration,
    note: &mut impl FnMut(Note),
) -> bool {
    let is_new = std::mem::replace(&mut unit.orders.latest, order) != order;
    let intent = unit.goal.intent;
    // write no note for a unit without files: the note is one of them, and is removed with them
    if unit.file.version().is_none() {
        return is_new;
    }
    let has_assignment = intent.hash().is_some() && basis.is_schedule();
    if has_assignment {
        // a unit that is new on this machine skips the order that it arrives with
        unit.orders.begin_tracking();
    }
    if let Some(order) = unit.orders.open() {
        if is_new {
            // forget the failure, because the new order may succeed
            unit.attempt.failure = None;
        }
        let is_down = !unit.may_be_up();
        // the last argument of `finish` is the failure, so an empty text means success
        match order.verb {
            _ if unit.attempt.is_changing() => {}
            Verb::Restart if !intent.is_run() => unit.orders.finish(order, ""),
            Verb::Restart if is_down => {
                unit.restart_backoff = RestartBackoff::default();
                unit.start_again(now);
                note(Note::NotLaunched);
                unit.orders.finish(order, "");
            }
            Verb::Stop if is_down || intent.is_run() => unit.orders.finish(order, ""),
            Verb::Reload if is_down || unit.is_restarting() => {
                unit.orders
                    .finish(order, "reload failed: the unit is not running");
            }
            Verb::Restart | Verb::Stop | Verb::Reload => {}
        }
    }
    let serial = unit.orders.take_note();
    if let Some(serial) = serial {
        note(Note::Order(serial));
    }
    serial.is_some()
}

/// Notes when a unit no longer needs a reload to read its new files. Returns whether it has gone
/// down while it still needed one.
///
/// `read_version` is set while the processes use another version than the files in place, and
/// `is_marked` while a note on the disk says so. A unit that is down needs no reload, because its
/// next start reads the new files.
fn follow_reload(unit: &mut Unit, note: &mut impl FnMut(Note)) -> bool {
    let is_down = !unit.may_be_up();
    let has_ended = unit.reload.read_version.take_if(|_| is_down).is_some();
    if unit.reload.is_marked && unit.reload.read_version.is_none() && !unit.attempt.is_changing() {
        unit.reload.is_marked = false;
        note(Note::UpToDate);
    }
    has_ended
}

/// Ends a stop that has no operation: its result was lost, or an earlier agent has requested it.
/// Returns whether there was one.
fn follow_stop(unit: &mut Unit, basis: Basis, note: &mut impl FnMut(Note)) -> bool {
    if !unit.phase.is_stopping() || unit.attempt.is_changing() {
        return false;
    }
    if !unit.may_be_up() {
        unit.advance(Transition::Stopped);
        unit.attempt.failure = None;
        note(Note::NotLaunched);
    } else if basis == Basis::Confirmed && unit.goal.intent.is_run() && unit.has_intended_file() {
        // The unit is to run after all, so forget the stop. If it stayed pending and the records
        // lost the unit, `need` would complete it.
        unit.advance(Transition::StopObsolete);
        if !unit.phase.is_stopping() {
            note(Note::Launched);
        }
    }
    !unit.phase.is_stopping()
}

/// Returns whether the health to publish has changed.
fn follow_health(unit: &mut Unit, now: Duration, note: &mut impl FnMut(Note)) -> bool {
    if unit.health_check().is_none() {
        return false;
    }
    if unit.health.take_unnoted() {
        note(Note::Health);
    }
    // Restart an unhealthy unit only if it needs no other step. `is_triggered` affects which step
    // that is, but not whether there is one.
    let is_triggered = false;
    let may_restart = need(unit, is_triggered).is_none() && !unit.phase.is_stopping();
    unit.health.follow(may_restart, now)
}

/// Counts the failures of unhealthy units for `RescheduleAfter=`. A unit that fails together with
/// the other instances of its service is not counted, because another machine would not help. A
/// unit without other instances is compared with the other units of this machine.
fn count_unhealthy(state: &mut State, now: Duration) {
    let neighbors = |name: &UnitName| {
        let mut peers = Peers::default();
        for (_, unit) in state.units.iter().filter(|(other, _)| *other != name) {
            let is_checked = unit.health_check().is_some() && unit.seen.is_up();
            peers.count += usize::from(is_checked);
            peers.failing += usize::from(is_checked && unit.health.status() != HealthStatus::Ready);
        }
        peers
    };
    let fails_alone =
        |name: &UnitName| match state.inquiries.answer(&(name.clone(), Question::Peers)) {
            Some((Answer::Peers(peers), _)) if peers.count > 0 => !peers.fail_together(),
            Some((Answer::Peers(_), _)) => !neighbors(name).fail_together(),
            _ => false,
        };
    let unhealthy = state
        .units
        .iter()
        .filter(|(_, unit)| unit.health.restart_due().is_some());
    let verdicts = Vec::from_iter(unhealthy.map(|(name, _)| (name.clone(), fails_alone(name))));
    for (name, fails_alone) in verdicts {
        let Some(unit) = state.units.get_mut(&name) else {
            continue;
        };
        unit.health.set_fails_alone(fails_alone);
        let limit = unit
            .spec()
            .and_then(|spec| spec.requirements.reschedule_after);
        if limit.is_some_and(|limit| unit.health.count_strike(limit, now)) {
            state.changed.insert(name);
        }
    }
}

/// Returns the deadlines of a machine that begins to leave now. Running jobs may extend the final
/// deadline, but not that of the handovers.
fn departure(units: &Units, limits: LeaveLimits, now: Duration) -> Departure {
    let waits = running_jobs(units).into_values().map(|job| job.limit);
    let longest_wait = waits.max().unwrap_or_default().min(limits.jobs);
    let limit = limits
        .stop
        .max(longest_wait.saturating_add(limits.handover));
    Departure {
        handovers_until: now.saturating_add(limits.handover),
        deadline: now.saturating_add(limit),
    }
}
