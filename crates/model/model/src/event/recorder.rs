//! Derives events from the unit states that an agent publishes.
//!
//! Only settled states and restarts because of `Restart=` lead to events. For a unit that changes its
//! state all the time, the number of events is limited.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use unitfile::UnitName;

use super::{Event, EventKind};
use crate::{Activity, DesiredState, Ending, UnitState};

/// How many events of a unit may be recorded in a row.
const BURST: u32 = 10;

/// The interval after which one more event of the unit may be recorded.
const INTERVAL: Duration = Duration::from_secs(600);

/// Explains why systemd calls a unit failed although it was stopped on request.
const UNCLEAN_STOP: &str = "exited with an error or was killed after TimeoutStopSec=";

/// Derives events from the states of the units on one machine.
#[derive(Debug, Default)]
pub struct UnitEventRecorder {
    units: BTreeMap<UnitName, RecordedUnit>,
    /// Jobs that have finished earlier, and that this machine will report as finished without
    /// running them. They are kept apart from `units`, because they may have no state until then.
    finished_earlier: BTreeSet<UnitName>,
}

/// The previous state of a unit. An event follows from the difference to the next state.
#[derive(Debug, Default)]
struct RecordedUnit {
    /// The last settled phase, which stays while the unit starts or stops.
    phase: Phase,
    launched: bool,
    restarts: u32,
    has_crashed: bool,
    is_paused: bool,
    /// Whether the unit has been unhealthy, and neither ready nor down since.
    awaits_recovery: bool,
    is_unhealthy: bool,
    health_restarts: u32,
    problem: String,
    rate_limit: RateLimit,
}

/// A state that lasts until something happens to the unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Absent,
    Loaded,
    Active,
    Exited,
    Skipped,
    Stopped,
    Failed,
}

impl UnitEventRecorder {
    /// Sets the state of a unit that was found when the agent started, without an event.
    pub fn set_baseline(&mut self, unit: &UnitName, state: Option<&UnitState>) {
        self.take_finished(unit, state);
        let recorded = self.units.entry(unit.clone()).or_default();
        recorded.update(state);
    }

    /// Notes that a job has finished before it came here, so that its end is no event.
    pub fn set_finished(&mut self, unit: &UnitName) {
        self.finished_earlier.insert(unit.clone());
    }

    /// Whether this state only shows the earlier end of a job, as [`Self::set_finished`] has
    /// announced. A job that has finished on m1 and moves to m2 is reported as finished there too,
    /// which must not be a second event. If the job runs on m2 after all, that also uses the
    /// announcement up, so its next end is an event.
    fn take_finished(&mut self, unit: &UnitName, state: Option<&UnitState>) -> bool {
        let phase = Phase::of(state);
        if matches!(phase, None | Some(Phase::Absent | Phase::Loaded)) {
            return false;
        }
        let was_announced = self.finished_earlier.remove(unit);
        was_announced && phase == Some(Phase::Exited)
    }

    /// The number of active units.
    pub fn active_units(&self) -> usize {
        let units = self.units.values();
        units.filter(|unit| unit.phase == Phase::Active).count()
    }

    /// Takes the new state of a unit, and returns the event that follows from it.
    ///
    /// `state` is none when the unit has left the machine.
    /// `cause` replaces the state of systemd as the reason of the event if the agent knows better.
    /// `now` is the time since the Unix epoch.
    pub fn record(
        &mut self,
        unit: &UnitName,
        state: Option<&UnitState>,
        cause: Option<&str>,
        now: Duration,
    ) -> Option<Event> {
        let has_not_run = self.take_finished(unit, state);
        let recorded = self.units.entry(unit.clone()).or_default();
        let derived = recorded.derive_event(state, cause).filter(|_| !has_not_run);
        recorded.update(state);
        let event = derived.and_then(|(kind, reason)| {
            let reason = recorded.rate_limit.admit(reason, now)?;
            let event = Event::new(kind).for_unit(unit).with_reason(reason);
            Some(Event {
                time: Some(now),
                ..event
            })
        });
        if state.is_none() {
            self.units.remove(unit);
        }
        event
    }
}

impl RecordedUnit {
    fn update(&mut self, state: Option<&UnitState>) {
        if let Some(phase) = Phase::of(state) {
            self.phase = phase;
        }
        let activity = state.map(UnitState::activity);
        self.is_paused = activity == Some(Activity::Paused);
        self.is_unhealthy = activity == Some(Activity::Unhealthy);
        self.awaits_recovery = self.is_unhealthy
            || (self.awaits_recovery && activity.is_some_and(Activity::is_transitional));
        self.health_restarts = state.map_or(0, health_restarts);
        self.launched = state.is_some_and(is_launched);
        self.restarts = state.map_or(0, |state| state.restarts);
        self.has_crashed = state.is_some_and(|state| !state.crash.is_empty());
        self.problem = state.map_or_else(String::new, |state| state.problem.clone());
    }

    /// The kind and the reason of the event that a new state leads to. If several things have
    /// changed, the first one below counts.
    fn derive_event(
        &self,
        state: Option<&UnitState>,
        cause: Option<&str>,
    ) -> Option<(EventKind, String)> {
        let specific = state.and_then(|state| {
            self.pause_event(state)
                .or_else(|| self.problem_event(state))
                .or_else(|| self.restart_event(state))
                .or_else(|| self.health_event(state))
                .or_else(|| self.first_crash_event(state))
        });
        specific.or_else(|| self.phase_event(state, cause))
    }

    /// The event of a problem that the agent reports for the first time.
    fn problem_event(&self, state: &UnitState) -> Option<(EventKind, String)> {
        if state.problem.is_empty() || state.problem == self.problem {
            return None;
        }
        let kind = if state.is_waiting_to_start() {
            EventKind::Pending
        } else {
            EventKind::Failed
        };
        Some((kind, state.problem.clone()))
    }

    /// The event of a restart by systemd.
    fn restart_event(&self, state: &UnitState) -> Option<(EventKind, String)> {
        (state.restarts > self.restarts).then(|| (EventKind::Restarted, describe_restarts(state)))
    }

    /// Reports the first crash at once, because the restart follows only after `RestartSec=`.
    fn first_crash_event(&self, state: &UnitState) -> Option<(EventKind, String)> {
        let is_crash = state.activity() == Activity::Restarting && !state.crash.is_empty();
        if !is_crash || self.has_crashed {
            return None;
        }
        let kind = if crate::activity::is_clean_exit(&state.crash) {
            EventKind::Exited
        } else {
            EventKind::Failed
        };
        Some((kind, state.crash.clone()))
    }

    /// The event of a unit that has settled in another phase.
    fn phase_event(
        &self,
        state: Option<&UnitState>,
        cause: Option<&str>,
    ) -> Option<(EventKind, String)> {
        let phase = Phase::of(state)?;
        let has_problem = state.is_some_and(|state| !state.problem.is_empty());
        if phase == Phase::Failed && has_problem {
            // The event was derived from the problem, which is reported before the state changes.
            return None;
        }
        let mut kind = self.transition(phase, state)?;
        // a unit that the fence guard stops counts as not launched before it is down, so
        // `transition` mistakes the stop for an exit
        if kind == EventKind::Exited && phase == Phase::Loaded && cause.is_some() {
            kind = EventKind::Stopped;
        }
        let is_unclean_stop = kind == EventKind::Stopped && phase == Phase::Failed;
        let reason = match cause {
            Some(cause) => cause.to_owned(),
            None if is_unclean_stop => format!("{}: {UNCLEAN_STOP}", describe(state)),
            None => describe(state),
        };
        Some((kind, reason))
    }

    /// The event at the beginning or the end of a pause. A unit that was killed in its pause no longer
    /// counts as launched.
    fn pause_event(&self, state: &UnitState) -> Option<(EventKind, String)> {
        match (self.is_paused, state.paused) {
            (false, true) => Some((EventKind::Paused, state.explanation())),
            (true, false) if is_launched(state) && state.active_state().is_up() => Some((
                EventKind::Resumed,
                "its machine still has the volume".to_owned(),
            )),
            _ => None,
        }
    }

    /// The event that a change of the unit's health leads to.
    fn health_event(&self, state: &UnitState) -> Option<(EventKind, String)> {
        match state.activity() {
            Activity::Unhealthy if !self.is_unhealthy => {
                Some((EventKind::Unhealthy, state.explanation()))
            }
            Activity::Running if self.awaits_recovery => {
                Some((EventKind::Ready, "health check passed".to_owned()))
            }
            _ if health_restarts(state) > self.health_restarts => {
                let count = times(health_restarts(state));
                let reason = format!("restarted {count} by fleetd because it was unhealthy");
                Some((EventKind::Restarted, reason))
            }
            _ => None,
        }
    }

    /// The kind of event that the transition to a new phase is. A unit that fleetd stops ceases to
    /// be launched, which tells a requested stop from an exit or a failure.
    fn transition(&self, phase: Phase, state: Option<&UnitState>) -> Option<EventKind> {
        if phase == self.phase {
            return None;
        }
        let stop_requested = self.launched && !state.is_some_and(is_launched);
        match (self.phase, phase) {
            (_, Phase::Active) => Some(EventKind::Started),
            (_, Phase::Exited) => Some(EventKind::Exited),
            (_, Phase::Skipped) => Some(EventKind::Skipped),
            (Phase::Active, Phase::Stopped) => Some(EventKind::Stopped),
            (Phase::Active, Phase::Failed) if stop_requested => Some(EventKind::Stopped),
            (_, Phase::Failed) => Some(EventKind::Failed),
            (Phase::Active, _) if !stop_requested => Some(EventKind::Exited),
            // Not from `Exited`: the unit had stopped before.
            (Phase::Active | Phase::Failed, Phase::Loaded) if stop_requested => {
                Some(EventKind::Stopped)
            }
            (Phase::Active, Phase::Absent) => Some(EventKind::Stopped),
            _ => None,
        }
    }
}

impl Phase {
    /// The phase of a unit; none while systemd is starting or stopping it.
    fn of(state: Option<&UnitState>) -> Option<Phase> {
        let Some(state) = state else {
            return Some(Phase::Absent);
        };
        match state.activity() {
            Activity::Running | Activity::Unhealthy => Some(Phase::Active),
            Activity::Finished | Activity::Exited => Some(Phase::Exited),
            Activity::Skipped => Some(Phase::Skipped),
            Activity::Stopped | Activity::DependencyStopped => Some(Phase::Stopped),
            Activity::Failed => Some(Phase::Failed),
            Activity::Loaded => Some(Phase::Loaded),
            Activity::Waiting
            | Activity::Starting
            | Activity::Paused
            | Activity::Restarting
            | Activity::Stopping => None,
        }
    }
}

fn is_launched(state: &UnitState) -> bool {
    state.current_state == DesiredState::Launched
}

fn health_restarts(state: &UnitState) -> u32 {
    state.health.as_ref().map_or(0, |health| health.restarts)
}

fn times(count: u32) -> String {
    match count {
        1 => "once".to_owned(),
        _ => format!("{count} times"),
    }
}

/// How often systemd has restarted a unit, and why it crashed first.
fn describe_restarts(state: &UnitState) -> String {
    let count = times(state.restarts);
    let text = format!("restarted {count} by systemd since its start");
    match state.crash.as_str() {
        "" => text,
        crash => format!("{text}; {crash}"),
    }
}

/// The states of systemd in the form of `systemctl status`: `active (running)`. Also explains why an
/// inactive unit is down.
fn describe(state: Option<&UnitState>) -> String {
    let Some(state) = state else {
        return String::new();
    };
    let UnitState {
        load, active, sub, ..
    } = state;
    let ending = state.ending.as_ref().map(Ending::explanation);
    match (load.as_str(), ending.unwrap_or_default().as_str()) {
        ("loaded", "") => format!("{active} ({sub})"),
        ("loaded", ending) => format!("{active} ({sub}): {ending}"),
        _ => format!("{active} ({sub}), {load}"),
    }
}

/// Limits the events of a unit: [`BURST`] at once, then one for each [`INTERVAL`].
#[derive(Debug)]
struct RateLimit {
    remaining: u32,
    refilled_at: Duration,
    suppressed: u32,
}

impl Default for RateLimit {
    fn default() -> Self {
        RateLimit {
            remaining: BURST,
            refilled_at: Duration::ZERO,
            suppressed: 0,
        }
    }
}

impl RateLimit {
    /// Returns the reason of an event that may be recorded, with the number of events that were
    /// suppressed before it. None if the event is to be suppressed.
    fn admit(&mut self, reason: String, now: Duration) -> Option<String> {
        self.refill(now);
        let Some(remaining) = self.remaining.checked_sub(1) else {
            self.suppressed += 1;
            return None;
        };
        self.remaining = remaining;
        match std::mem::take(&mut self.suppressed) {
            0 => Some(reason),
            suppressed => Some(format!("{reason}; {suppressed} earlier events suppressed")),
        }
    }

    fn refill(&mut self, now: Duration) {
        let intervals = now.saturating_sub(self.refilled_at).as_secs() / INTERVAL.as_secs();
        let is_clock_set_back = self.refilled_at > now;
        if intervals > 0 || is_clock_set_back {
            let added = u32::try_from(intervals).unwrap_or(u32::MAX);
            self.remaining = self.remaining.saturating_add(added).min(BURST);
            self.refilled_at = now;
        }
    }
}

#[cfg(test)]
mod tests;
