//! Sockets, timers and paths: units that start another one.
//!
//! A connection and a file stay until a test takes them away. Until then, the unit is started again
//! as soon as it is down.

use std::time::Duration;

use tokio::time::Instant;
use unitfile::{UnitName, UnitType};

use super::Manager;
use super::jobs::JobType;
use crate::definition::Dependency::Triggers;
use crate::disk::LoadState;
use crate::unit::{Event, Failure, State};

/// `TriggerLimitIntervalSec=`
const LIMIT_INTERVAL: Duration = Duration::from_secs(2);

impl Manager {
    pub(crate) fn start_trigger(&mut self, name: &UnitName) {
        let Some(unit) = self.triggered_unit(name) else {
            return self.fail_job(name, "failed");
        };
        let unit = self.unit(&unit);
        // a running service could not receive the socket
        let is_in_the_way = name.unit_type() == UnitType::Socket && unit.invocation.is_some();
        if unit.loaded.state != LoadState::Loaded || is_in_the_way {
            return self.fail_job(name, "failed");
        }
        self.begin_invocation(name);
        let trigger = self.unit(name);
        (trigger.failure, trigger.has_connection) = (None, false);
        self.wait_for_trigger(name);
    }

    /// Starts the unit of a trigger whose connection, time or file is there.
    pub(crate) fn trigger(&mut self, name: &UnitName) {
        if self.jobs.get(name) == Some(JobType::Stop) {
            self.unit(name).has_connection = false;
            return;
        }
        let Some(unit) = self.triggered_unit(name) else {
            return;
        };
        // the defaults of `TriggerLimitBurst=`
        let burst = match name.unit_type() {
            UnitType::Socket => 20,
            UnitType::Path => 200,
            _ => u32::MAX,
        };
        let is_pending = name.unit_type() == UnitType::Socket
            && (self.state(&unit).is_active_or_activating() || self.jobs.starts(&unit));
        let trigger = self.unit(name);
        (trigger.triggered_at, trigger.subscription) = (Some(Instant::now()), None);
        if trigger.triggers.allows(burst, LIMIT_INTERVAL)
            && (is_pending || self.enqueue(&unit, JobType::Start).is_ok())
        {
            self.set_state(name, State::Running);
        } else {
            self.fail_trigger(name, Failure::Resources);
        }
    }

    /// Lets the triggers of a unit follow its state and its job.
    pub(crate) fn notify_triggers(&mut self, unit: &UnitName) {
        for name in self.dependents(unit, &[Triggers]) {
            let (state, of_unit) = (self.state(&name), self.state(unit));
            let is_running = state == State::Running;
            match name.unit_type() {
                _ if state.is_down() => {}
                UnitType::Timer if is_running && !of_unit.is_down() => {}
                UnitType::Timer => self.wait_for_trigger(&name),
                _ if self.unit(unit).failure == Some(Failure::StartLimit) => {
                    self.fail_trigger(&name, Failure::StartLimit);
                }
                _ if self.jobs.has(unit) => {}
                UnitType::Socket if of_unit == State::Running => {
                    self.unit(&name).subscription = None;
                    self.set_state(&name, State::Running);
                }
                UnitType::Socket if !of_unit.is_down() && of_unit != State::AutoRestart => {}
                _ => self.wait_for_trigger(&name),
            }
        }
    }

    /// Lets a trigger wait for its connection, time or file, which may be there already.
    pub(crate) fn wait_for_trigger(&mut self, name: &UnitName) {
        let settings = &self.definition(name).trigger;
        let unit = self.triggered_unit(name);
        let is_unit_up = unit.is_some_and(|unit| !self.state(&unit).is_down());
        let at_once = |is_there: bool| is_there.then_some(Duration::ZERO);
        let (state, due_in) = match name.unit_type() {
            UnitType::Socket => (State::Waiting, at_once(self.unit(name).has_connection)),
            UnitType::Path if is_unit_up => (State::Running, None),
            UnitType::Path => {
                let exists = settings.path_exists.as_ref().is_some_and(|it| it.exists());
                (State::Waiting, at_once(exists))
            }
            _ => match self.time_until_elapsed(name) {
                None if !settings.on_calendar => (State::Elapsed, None),
                due_in => (State::Waiting, due_in),
            },
        };
        self.expect(name, Event::Triggered, due_in);
        self.set_state(name, state);
    }

    fn time_until_elapsed(&mut self, name: &UnitName) -> Option<Duration> {
        let settings = &self.definition(name).trigger;
        let unit = self.triggered_unit(name)?;
        let down_at = self.unit(&unit).down_at;
        let timer = self.unit(name);
        let started_at = timer.invocation.as_ref()?.0.started_at?;
        let remaining = |span: Duration, since: Instant| span.saturating_sub(since.elapsed());
        let has_elapsed = timer.state != State::Dead && timer.triggered_at >= Some(started_at);
        let once = settings.on_active.filter(|_| !has_elapsed);
        let once = once.map(|span| remaining(span, started_at));
        let repeated = settings
            .on_unit_inactive
            .zip(down_at.max(timer.triggered_at));
        let repeated = repeated.map(|(span, since)| remaining(span, since));
        once.into_iter().chain(repeated).min()
    }

    fn fail_trigger(&mut self, name: &UnitName, failure: Failure) {
        self.unit(name).failure = Some(failure);
        self.set_state(name, State::Failed);
    }

    pub(crate) fn triggered_unit(&self, name: &UnitName) -> Option<UnitName> {
        self.dependencies(name, &[Triggers]).pop()
    }
}
