//! The state of a unit as its machine publishes it.

use model::{ActiveState, DesiredState, Health, Status, UnitState};
use unitfile::Hash;

use super::Unit;
use super::launch::Crash;
use crate::failure::{Failure, FailureKind};
use crate::phase::Phase;
use crate::version::FileState;
use crate::wait::Wait;

impl Unit {
    /// Returns the state to publish; none while there is nothing to report.
    pub(crate) fn report(&self) -> Option<UnitState> {
        let mut state = self.observed_state()?;
        state.withdrawn = self.withdrawn_since.is_some() && state.is_ready();
        Some(state)
    }

    /// Whether the unit is ready, even if it is *withdrawn*: taken out of DNS before a stop.
    pub(crate) fn takes_requests(&self) -> bool {
        let state = self.observed_state();
        state.is_some_and(|state| state.is_ready())
    }

    /// Builds the state from systemd's status. A unit without files gets a made-up `not-found`
    /// status, so that its fetch or failure is published. The callers fill in the fields that are
    /// constants here.
    fn observed_state(&self) -> Option<UnitState> {
        let ([load, active, sub], hash, current_state) = match self.effective_file() {
            Some(hash) => {
                let Status {
                    load, active, sub, ..
                } = self.seen.status.as_ref()?;
                let state = if self.phase.is_launched() {
                    DesiredState::Launched
                } else {
                    DesiredState::Loaded
                };
                ([load.as_str(), active, sub], hash, state)
            }
            None => {
                if self.attempt.failure.is_none() && !self.is_arriving() {
                    return None;
                }
                let hash = self.goal.intent.hash()?;
                (
                    ["not-found", "inactive", "dead"],
                    hash,
                    DesiredState::Inactive,
                )
            }
        };
        // a wait for the start is published as `problem`, and any other as `wait`
        let other_wait = self.wait.as_ref().filter(|wait| !wait.delays_start());
        let other_wait = other_wait.filter(|wait| self.start_wait() != Some(wait));
        let failed_intent = self.attempt.failure.as_ref().map(|_| self.attempt.intent);
        Some(UnitState {
            load: load.to_owned(),
            active: active.to_owned(),
            sub: sub.to_owned(),
            hash,
            current_state,
            starting: self.is_starting(),
            withdrawn: false,
            paused: false,
            problem: self.problem().unwrap_or_default(),
            failures: self.restart_backoff.failures().max(self.health.strikes()),
            unwritable: self.attempt.failed_with(&FailureKind::Unwritable),
            fetch_failed: self.attempt.failed_with(&FailureKind::NotFetched),
            rejected_hash: failed_intent
                .and_then(|intent| intent.hash())
                .filter(|rejected| *rejected != hash),
            crash: self.launch.crash.reason().to_owned(),
            start_failed: matches!(self.launch.crash, Crash::StartFailed(_)),
            since: self.seen.since.map_or(0, |time| time.as_secs()),
            ending: self.launch.ending.clone(),
            restarts: self.launch.restarts,
            start_request: self.goal.start_request.unwrap_or_default(),
            wait: other_wait
                .map(|wait| self.describe(wait))
                .unwrap_or_default(),
            order: self.orders.result(),
            health: self.reported_health(),
            will_not_elapse: false,
            ports: model::requirements::AutoPorts::new(),
        })
    }

    fn reported_health(&self) -> Option<Health> {
        let is_stopping = self.seen.state() == Some(ActiveState::Deactivating);
        let is_up = self.seen.is_starting() || (self.seen.is_up() && !is_stopping);
        (is_up && self.health_check().is_some()).then(|| Health {
            failed_checks: self.checks.report().map(Box::new),
            ..self.health.report()
        })
    }

    /// Returns the version that the status is about; none if the unit has none yet.
    ///
    /// The version of incomplete or changed files (`Uncertain`) is returned in two cases. A running
    /// unit is reported, so that no other machine starts it. So is a unit without an intended
    /// version, so that the leader removes it.
    fn effective_file(&self) -> Option<Hash> {
        match &self.file {
            FileState::Present(version) => self.reload.read_version.or(Some(version.hash)),
            FileState::Uncertain(version) => {
                let is_reported = self.seen.is_up() || self.goal.intent.hash().is_none();
                is_reported.then_some(version.hash)
            }
            FileState::Absent => None,
        }
    }

    /// Returns why the start is postponed, once nothing else is missing for it. A fetch is given
    /// as the reason if the unit has no other version on this machine.
    fn start_wait(&self) -> Option<&Wait> {
        if self.is_arriving() && self.effective_file().is_none() {
            return Some(&Wait::Fetching);
        }
        let planned = self.wait.as_ref().filter(|wait| wait.delays_start());
        let found = self.attempt.failure.as_ref().and_then(Failure::wait);
        planned.filter(|_| self.has_intended_file()).or(found)
    }

    /// Whether the outcome of a start is still unknown. Clients rely on this: once it is false, the
    /// same state must show the outcome, including any problem.
    fn is_starting(&self) -> bool {
        self.start_wait().is_some()
            || self.phase == Phase::Starting
            || self.is_activation_in_doubt()
            || (self.seen.is_starting() && self.seen.state() != Some(ActiveState::Active))
    }

    fn describe(&self, wait: &Wait) -> String {
        match (wait, &self.fetch_progress) {
            (Wait::Fetching, Some(progress))
                if self.goal.intent.hash() == Some(progress.version) =>
            {
                progress.text.clone()
            }
            _ => wait.to_string(),
        }
    }

    fn problem(&self) -> Option<String> {
        let failure = self
            .attempt
            .failure
            .as_ref()
            .map(|failure| &failure.problem);
        let problem = failure
            .or(self.restart_backoff.problem())
            .or(self.launch.problem.as_ref())
            .or(self.install_problem.as_ref());
        let wait = self.start_wait().map(|wait| self.describe(wait));
        wait.or_else(|| problem.cloned())
    }
}
