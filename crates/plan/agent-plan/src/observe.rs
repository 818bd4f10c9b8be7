//! Takes an observation into the state.
//!
//! A *trigger* is a socket or path unit that starts a service. A *note* is written to the disk, so
//! that it outlasts a restart of fleetd. `unit.goal` has what the schedule wants of a unit, while
//! `unit.orders` has the requests to restart, reload or stop it.

use std::sync::Arc;
use std::time::Duration;

use model::{ActiveState, Ending, Kind, Status, UnitSpec, Verb};
use unitfile::UnitName;

use crate::failure::{Failure, FailureKind};
use crate::intent::Intent;
use crate::observation::{
    FileChange, Found, Observation, Outcome, Reading, StartResult, UnitEvent,
};
use crate::on_demand::is_loaded_and_fenced;
use crate::phase::Transition;
use crate::plan::Note;
use crate::state::State;
use crate::time::Time;
use crate::unit::attempt::Operation;
use crate::unit::health::HealthState;
use crate::unit::launch::{Activation, Crash, Launch};
use crate::unit::orders::Orders;
use crate::unit::reload::InPlace;
use crate::unit::restart_backoff::RestartBackoff;
use crate::unit::{FetchProgress, Origin, Unit};
use crate::version::{FileState, Version};

/// For how long after the update of its service a socket or path unit may still fail because of the
/// previous version.
const TRIGGER_RETRY_TIME: Duration = Duration::from_secs(10);

pub(crate) fn observe(state: &mut State, observation: Observation, now: Time) {
    match observation {
        Observation::Found(name, found) => drop(state.units.insert(name, adopt(found, now))),
        Observation::Unit(name, event) => observe_unit(state, &name, event, now),
        Observation::Answered(name, question, answer) => {
            let topic = (name, question);
            state.inquiries.answered(&topic, answer, now.monotonic);
        }
        Observation::Dependency(name, status) => drop(state.dependencies.insert(name, status)),
        Observation::Reloaded => state.has_new_units = true,
        Observation::LeaseExpired(name) => lease_expired(state, name),
        Observation::Paused(paused) => {
            let changed = paused.symmetric_difference(&state.paused).cloned();
            state.changed.extend(changed);
            state.paused = paused;
        }
        Observation::Claims(held) => {
            state.claims.held = held;
            state.claims.update_problems(&mut state.changed);
        }
        Observation::Acquired(name, result) => {
            let is_idle = state.units.get(&name).is_some_and(is_idle_and_fenced);
            if is_idle && result.is_ok() {
                // a socket or path unit has failed if it has started the service without its claim
                renew_triggers(state, &name, now);
            }
            let has_lost_claim = state.claims.acquired(&name, result, is_idle, now.monotonic);
            if has_lost_claim && let Some(unit) = state.units.get_mut(&name) {
                (unit.origin.has_lost_claim, unit.attempt.failure) = (true, None);
                state.changed.insert(name);
            }
        }
        Observation::Released(name) => drop(state.claims.releasing.remove(&name)),
        Observation::Unclaimed(name) => state.claims.retry(&name),
        Observation::Volumes(volumes) => crate::volumes::observe(state, volumes),
    }
}

/// Takes over a unit that fleetd finds on the disk when it starts.
fn adopt(found: Found, now: Time) -> Unit {
    let mut unit = Unit {
        file: found.file,
        phase: found.phase,
        orders: Orders::found(found.order),
        health: HealthState::inherit(found.health),
        // leave the time unknown: the journal knows when the unit was started
        launch: Launch::at(Time {
            unix: Duration::ZERO,
            ..now
        }),
        ..Unit::default()
    };
    unit.launch.ending = found.ending;
    unit.origin.is_outdated = found.is_outdated;
    unit.goal.start_request = found.start_request;
    unit
}

fn observe_unit(state: &mut State, name: &UnitName, event: UnitEvent, now: Time) {
    update_other_units(state, name, &event);
    if matches!(event, UnitEvent::StartQueued(Ok(()))) {
        renew_init_containers(state, name, now);
    }
    let has_renewed_triggers = if is_replacement(state, name, &event) {
        renew_triggers(state, name, now)
    } else {
        false
    };
    let Some(unit) = state.units.get_mut(name) else {
        return;
    };
    let is_reading = matches!(event, UnitEvent::Read(_));
    let mut result = Ok(());
    match event {
        UnitEvent::Read(reading) => read(unit, reading, now),
        UnitEvent::Restarts(count) => unit.launch.restarts = count,
        // Start the unit again, which gives it another port. Wait until systemd has restarted it
        // once: if each crash leaves a process behind on the port, fleetd would otherwise start the
        // unit without a pause.
        UnitEvent::PortTaken => {
            if unit.should_run() && unit.is_restarting() && unit.launch.restarts > 0 {
                unit.start_again(now.monotonic);
                state.notes.push((name.clone(), Note::NotLaunched));
            }
        }
        UnitEvent::Prepared(Ok(file)) => {
            if let Some(Operation::Prepare(hash)) = unit.attempt.operation {
                unit.next_version = Some(Version::new(name, hash, file));
                unit.is_fetched = false;
            }
            unit.attempt.succeed();
        }
        UnitEvent::Prepared(Err(failure)) => result = Err(failure),
        UnitEvent::Fetching(version, text) => {
            unit.fetch_progress = Some(FetchProgress { version, text });
        }
        UnitEvent::Fetched(hash, fetched) => {
            unit.fetch_progress = None;
            // ignore the result if the intent has changed meanwhile
            if unit.attempt.operation == Some(Operation::Fetch(hash)) {
                unit.is_fetched = fetched.is_ok();
                result = fetched.map(|()| unit.attempt.succeed());
            }
        }
        UnitEvent::Stopped(status) => result = stop_ended(unit, status, now),
        UnitEvent::Changed(change, outcome) => {
            result = changed(unit, change, outcome, now);
            if has_renewed_triggers && matches!(unit.goal.intent, Intent::Load(_)) {
                unit.watch_activation(now);
            }
        }
        UnitEvent::StartQueued(queued) => {
            // the lease may have expired while systemd was being asked; see `lease_expired`
            let is_revoked = unit.attempt.operation == Some(Operation::Start { is_revoked: true });
            result = queued.map(|()| start_queued(unit));
            if is_revoked {
                stopped_with_lease(unit);
                state.notes.push((name.clone(), Note::NotLaunched));
            }
        }
        UnitEvent::StartEnded(result) => start_ended(unit, result),
        UnitEvent::ReloadEnded(result) => unit.end_reload(result),
        UnitEvent::CrashedWhileStarting => {
            if unit.launch.at.is_some() && unit.launch.crash == Crash::None {
                unit.launch.crash = Crash::Noticed;
            }
        }
        UnitEvent::Passed { run, count } => {
            if unit.counts_check(run, true) {
                unit.checks.count_passes(count);
            }
        }
        UnitEvent::Checked { run, result } => {
            if unit.counts_check(run, result.is_ok()) {
                match &result {
                    Ok(()) => unit.checks.count_passes(1),
                    Err(output) => unit.checks.count_failure(output),
                }
            }
            if let Some(check) = unit.file.health_check() {
                unit.health.checked(check, run, result, now);
            }
        }
        UnitEvent::NameChecked {
            run,
            name,
            has_passed,
        } => unit.health.name_checked(run, name, has_passed),
        UnitEvent::Redirected(run, redirect) => unit.health.redirected(run, redirect),
        UnitEvent::RestartQueued => {
            unit.seen.predates_start = true;
            unit.attempt.succeed();
        }
        UnitEvent::CrashExplained(reason) => {
            // ignore the result if the unit was started again meanwhile
            if unit.launch.crash == Crash::Searching {
                unit.explain_crash(reason);
            }
        }
    }
    if let Err(failure) = result {
        attempt_failed(unit, failure, now);
    }
    unit.notice_failure(now.monotonic);
    unit.follow_run(now);
    // do not publish a status from the middle of an operation, which would look like the outcome of
    // the latest start
    let is_intermediate = is_reading && unit.attempt.is_changing() && !unit.may_be_up();
    if !is_intermediate {
        state.changed.insert(name.clone());
    }
}

/// Records the failure of the operation that the agent has attempted on a unit.
fn attempt_failed(unit: &mut Unit, failure: Failure, now: Time) {
    unit.wait = None;
    if failure.kind == FailureKind::NotFetched {
        unit.is_fetched = false;
    }
    unit.attempt.fail(failure, now.monotonic);
    // drop the failure of an earlier intent, or a client would take it for the outcome of its own
    // request
    if unit.attempt.intent != unit.goal.intent {
        unit.attempt.failure = None;
    }
}

/// Applies what an event of one unit means for others.
fn update_other_units(state: &mut State, name: &UnitName, event: &UnitEvent) {
    match event {
        UnitEvent::Read(Reading { status, .. }) | UnitEvent::Stopped(Ok(status)) => {
            if let Some(known) = state.dependencies.get_mut(name) {
                known.clone_from(status);
            }
        }
        UnitEvent::Changed(FileChange::Written { .. }, _) => state.has_new_units = true,
        UnitEvent::Changed(FileChange::Removed, _) => {
            let job = state.units.get(name).and_then(Unit::timer_job).cloned();
            if let Some(job) = job.and_then(|job| state.units.get_mut(&job)) {
                job.origin.had_timer = job.seen.is_up();
            }
        }
        _ => {}
    }
    // only a status that was read after the ending tells whether the dependency is back
    if let UnitEvent::Read(reading) = event
        && let Some(Ending::DependencyStopped(dependency)) = &reading.ending
    {
        state.dependencies.remove(dependency);
    }
}

/// Whether an event says that a service has got another version, with which it starts next.
fn is_replacement(state: &State, name: &UnitName, event: &UnitEvent) -> bool {
    let is_replaced = |unit: &Unit| {
        unit.reload.in_place.is_none() && unit.spec().is_some_and(|spec| !spec.kind.is_job())
    };
    matches!(
        event,
        UnitEvent::Changed(FileChange::Written { .. }, Outcome::Done)
    ) && state.units.get(name).is_some_and(is_replaced)
}

/// Gives the socket and path units of a service another start: systemd lets them fail when the service
/// keeps crashing. Returns whether there are any.
fn renew_triggers(state: &mut State, service: &UnitName, now: Time) -> bool {
    let units = state.units.values_mut();
    let triggers = units.filter(|unit| unit.triggered_unit() == Some(service));
    let until = Some(now.monotonic + TRIGGER_RETRY_TIME);
    let mut has_trigger = false;
    for trigger in triggers {
        trigger.retry_until = until;
        has_trigger = true;
    }
    has_trigger
}

/// Makes another start due for the failed init containers of a pod whose start was just queued.
fn renew_init_containers(state: &mut State, pod: &UnitName, now: Time) {
    let prepares_pod = |spec: &UnitSpec| {
        spec.requirements.is_quadlet
            && spec.kind == Kind::Job { remains: true }
            && spec.requirements.stops_with.contains(pod)
    };
    for (name, unit) in &mut state.units {
        if unit.goal.intent.is_run() && unit.has_failed() && unit.spec().is_some_and(prepares_pod) {
            unit.start_again(now.monotonic);
            state.notes.push((name.clone(), Note::NotLaunched));
            state.changed.insert(name.clone());
        }
    }
}

/// Applies a status that systemd has reported.
fn read(unit: &mut Unit, reading: Reading, now: Time) {
    let Reading {
        status,
        since,
        ending,
    } = reading;
    if status.is_up() {
        let previous_ending = unit.launch.ending.take();
        // reset the back-off after a job has succeeded
        if previous_ending == Some(Ending::Finished) {
            (unit.launch.restarts, unit.restart_backoff) = (0, RestartBackoff::default());
        }
    } else {
        unit.launch.ending = ending.or(unit.launch.ending.take());
        (unit.origin.had_timer, unit.origin.has_lost_claim) = (false, false);
    }
    let active = status.active_state() == ActiveState::Active;
    if active {
        // the unit has recovered, for example because of `Restart=`
        unit.launch.problem = None;
        unit.restart_backoff.recovered(now.monotonic);
    }
    unit.advance(Transition::Observed { active });
    unit.seen.update(status, since, now.unix);
    unit.follow_activation(now);
}

/// Applies the result of a stop, and ends the stop or restart order that it has carried out.
fn stop_ended(unit: &mut Unit, result: Result<Status, Failure>, now: Time) -> Result<(), Failure> {
    let order = unit
        .orders
        .open()
        .filter(|order| order.verb != Verb::Reload);
    let restart = order.filter(|order| order.verb == Verb::Restart);
    match (result, restart) {
        (Ok(status), _) => {
            stopped(unit, status.into(), now);
            if let Some(order) = order {
                unit.orders.finish(order, "");
                unit.launch.forget_crash();
            }
        }
        // a restart is tried once: the units that depend on this one stay down while it is being stopped
        (Err(failure), Some(order)) if unit.goal.intent.is_run() && unit.has_intended_file() => {
            unit.orders.finish(order, &failure.problem);
            unit.attempt.succeed();
        }
        (Err(failure), _) => return Err(failure),
    }
    Ok(())
}

fn stopped(unit: &mut Unit, reading: Reading, now: Time) {
    unit.advance(Transition::Stopped);
    unit.restart_backoff = RestartBackoff::default();
    unit.health.forget_restarts();
    unit.origin = Origin::default();
    (unit.reload.read_version, unit.launch.activation) = (None, Activation::Unwatched);
    read(unit, reading, now);
    unit.launch.problem = None;
    unit.goal.due_since = now.monotonic;
    unit.attempt.succeed();
}

/// Applies the result of a batch of file changes to one of its units.
fn changed(
    unit: &mut Unit,
    change: FileChange,
    outcome: Outcome,
    now: Time,
) -> Result<(), Failure> {
    let Some(Operation::Change { write, then_start }) = unit.attempt.operation.clone() else {
        return Ok(());
    };
    let in_place = unit.reload.in_place.take();
    match (change, write) {
        (FileChange::Removed, _) => {
            *unit = Unit {
                goal: std::mem::take(&mut unit.goal),
                ..Unit::default()
            };
            unit.goal.start_request = None;
        }
        (FileChange::Written { install_problem }, Some(version)) => {
            unit.install_problem = install_problem;
            file_written(unit, version, in_place, now);
        }
        (FileChange::Uncertain, write) => {
            let version = unit.file.version().cloned().or(write);
            unit.file = version.map_or(FileState::Absent, FileState::Uncertain);
        }
        (FileChange::Unchanged | FileChange::Written { .. }, _) => {}
    }
    match outcome {
        Outcome::Failed(failure) => return Err(failure),
        // the job has succeeded before a move or a reboot, so count it as started and finished
        Outcome::FinishedEarlier => {
            unit.advance(Transition::StartQueued);
            unit.advance(Transition::StartEnded);
            (unit.launch.ending, unit.wait) = (Some(Ending::Finished), None);
            unit.attempt.succeed();
        }
        Outcome::Done if then_start && unit.file.present_hash().is_some() => {
            unit.attempt.operation = Some(Operation::ReadyToStart);
            unit.origin.has_lost_claim = false;
        }
        Outcome::Done => unit.attempt.succeed(),
    }
    unit.launch.problem = None;
    Ok(())
}

/// Records that a version is on the disk. With `in_place`, the unit keeps running across the update.
fn file_written(unit: &mut Unit, version: Arc<Version>, in_place: Option<InPlace>, now: Time) {
    // until its reload, the unit keeps reporting the version that its processes have read
    unit.reload.read_version = if in_place == Some(InPlace::Reload) {
        let replaced = unit.file.version().map(|version| version.hash);
        unit.reload.read_version.or(replaced)
    } else {
        None
    };
    if unit.health_check() != version.spec.requirements.health_check.as_deref() {
        unit.health.check_again();
    }
    unit.file = FileState::Present(version);
    unit.next_version = None;
    unit.restart_backoff = RestartBackoff::default();
    unit.health.forget_restarts();
    if in_place.is_some() {
        unit.watch_running(now);
    } else {
        unit.advance(Transition::FileWritten);
        unit.launch.forget_crash();
    }
}

fn start_queued(unit: &mut Unit) {
    unit.advance(Transition::StartQueued);
    unit.seen.predates_start = true;
    unit.restart_backoff.started();
    unit.wait = None;
    unit.attempt.succeed();
}

fn start_ended(unit: &mut Unit, result: StartResult) {
    match result {
        // ignore the failure: the unit was stopped or got another file since the start
        StartResult::Failed(_) if !unit.phase.is_launched() => {}
        StartResult::Failed(reason) => {
            let problem = format!("start failed: {reason}");
            unit.launch.crash = Crash::StartFailed(problem.clone());
            unit.launch.problem = Some(problem);
        }
        StartResult::Succeeded => unit.launch.problem = None,
        StartResult::Inconclusive => {}
    }
    unit.advance(Transition::StartEnded);
}

/// Makes a fenced unit count as not started, so that it starts again if it still belongs to this machine.
fn lease_expired(state: &mut State, name: UnitName) {
    let Some(unit) = state.units.get_mut(&name).filter(|unit| unit.is_fenced()) else {
        return;
    };
    if let Some(Operation::Start { is_revoked }) = &mut unit.attempt.operation {
        *is_revoked = true;
    } else if unit.phase.is_launched() {
        stopped_with_lease(unit);
        state.notes.push((name.clone(), Note::NotLaunched));
        state.changed.insert(name);
    }
}

fn is_idle_and_fenced(unit: &Unit) -> bool {
    is_loaded_and_fenced(unit) && !unit.may_be_up()
}

fn stopped_with_lease(unit: &mut Unit) {
    unit.advance(Transition::LeaseExpired);
    unit.seen.predates_start = false;
}
