//! How the latest run of a unit ended, as far as systemd remembers it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::Ending;
use model::run::{Run, RunResult};
use systemd::{JobResult, RunEnd};
use unitfile::UnitName;

use super::Manager;
use super::dependencies::STOPS_WITH;
use crate::definition::ServiceType;
use crate::unit::{Failure, State};

/// Units that depend on each other are stopped within this time.
const SAME_STOP: Duration = Duration::from_secs(5);

impl Manager {
    /// Returns why an inactive unit without a job has ended, and lets systemd forget the unit.
    ///
    /// The ending is `Seen` if systemd remembers a run that lasted until `since` or later.
    /// Otherwise the result has two endings: one if the unit was started, and one if it was not.
    pub(crate) fn take_ending(&mut self, name: &UnitName, since: SystemTime) -> Option<RunEnd> {
        if self.state(name) != State::Dead || self.jobs.has(name) {
            return None;
        }
        let definition = self.definition(name);
        let unit = self.unit(name);
        unit.is_referenced = false;
        let attempt = unit.attempt.as_ref();
        let is_seen = attempt.is_some_and(|it| it.ended.unwrap_or(it.started) >= since);
        let is_oneshot = definition.service.service_type == ServiceType::Oneshot;
        let by_itself = match attempt.and_then(|it| it.unmet_condition.clone()) {
            Some(condition) => Some(Ending::Skipped(condition)),
            None if definition.service.remain_after_exit => None,
            None if is_oneshot => Some(Ending::Finished),
            None => attempt
                .is_some_and(|it| it.has_exited)
                .then_some(Ending::Exited),
        };
        let dependency = self.stopped_dependency(name);
        let is_unneeded = definition.stop_when_unneeded && dependency.is_none();
        let otherwise = dependency.map_or(Ending::Stopped, Ending::DependencyStopped);
        let stopped = if is_unneeded {
            Ending::Finished
        } else {
            otherwise.clone()
        };
        Some(match by_itself.unwrap_or(stopped) {
            ending if is_seen => RunEnd::Seen(ending),
            if_started => RunEnd::Unseen {
                if_started,
                otherwise,
            },
        })
    }

    /// Returns the dependency with which a failed service was stopped.
    pub(crate) fn failed_stop_cause(&self, name: &UnitName) -> Option<UnitName> {
        let unit = self.units.get(name)?;
        self.stopped_dependency(name).filter(|_| unit.is_stopped)
    }

    pub(crate) fn log_start(&mut self, name: &UnitName, result: &JobResult) {
        let attempt = self.unit(name).attempt.as_ref();
        let is_skipped = attempt.is_some_and(|it| it.unmet_condition.is_some());
        let result = match result {
            JobResult::Done if is_skipped => JobResult::Skipped,
            result => result.clone(),
        };
        self.logged_starts
            .insert(name.clone(), (SystemTime::now(), result));
    }

    /// Returns a dependency whose stop explains the stop of `name`. It has a stop job, or has
    /// stopped no earlier than [`SAME_STOP`] before `name`.
    fn stopped_dependency(&self, name: &UnitName) -> Option<UnitName> {
        let stopped_at = self.units.get(name)?.stopped_at;
        let has_stopped = |other: &UnitName| {
            let unit = self.units.get(other);
            let time = unit.and_then(|unit| unit.stopped_at.max(unit.down_at));
            self.jobs.stops(other) || time.is_some_and(|time| Some(time + SAME_STOP) >= stopped_at)
        };
        let dependencies = self.dependencies(name, &STOPS_WITH);
        dependencies.into_iter().filter(has_stopped).min()
    }

    pub(crate) fn latest_run(&self, name: &UnitName) -> Option<Run> {
        let unit = self.units.get(name)?;
        let attempt = unit.attempt.as_ref()?;
        // a start that has not got beyond the conditions counts as a run, too
        let ended = attempt
            .ended
            .or(unit.state.is_down().then_some(attempt.started));
        let (ended, result, reason) = match (&attempt.unmet_condition, ended, unit.failure) {
            (Some(condition), ..) => {
                let reason = format!("{condition} is not met");
                (Some(attempt.started), RunResult::Skipped, reason)
            }
            (None, None, _) => (None, RunResult::Running, String::new()),
            (None, ended, None) => (ended, RunResult::Succeeded, String::new()),
            (None, ended, Some(failure)) => (ended, RunResult::Failed, describe(failure)),
        };
        Some(Run {
            started: unix_millis(attempt.started),
            ended: ended.map(|ended| unix_millis(ended.max(attempt.started))),
            result,
            reason,
            ..Run::default()
        })
    }
}

fn describe(failure: Failure) -> String {
    match failure {
        Failure::ExitStatus(status) => format!("exit status {status}"),
        Failure::Signal(signal) => format!("signal {signal}"),
        Failure::Resources => "resources".to_owned(),
        Failure::Protocol => "protocol".to_owned(),
        Failure::StartLimit => "start-limit-hit".to_owned(),
    }
}

fn unix_millis(time: SystemTime) -> u64 {
    let millis = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(millis.as_millis()).unwrap_or(u64::MAX)
}
