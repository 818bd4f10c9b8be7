//! One unit that a command waits for, from its status before the request to the outcome.
//!
//! The first statuses after a request may still describe the time before it: a unit that failed
//! yesterday looks failed until its machine starts it again. So most outcomes are attributed to the
//! request only once the machine was seen to act, or after they have lasted for a while.
//!
//! The [`Phase`] is what one status says on its own. This file adds the history. For example, after
//! `fleetctl start` of that unit, the phase `Failed` becomes the outcome:
//!
//! - at once, if the unit was seen starting in between;
//! - after [`REPORT_DELAY`] at most, if the machine reports anything else than before;
//! - after [`CONFIRMATION_LIMIT`], if the report is still yesterday's.
//!
//! A unit *settles* by staying active for its `settle_time`. If such a unit crashes, the outcome
//! also waits up to [`EXPLANATION_LIMIT`] for the reason.

use std::time::Duration;

use api_types::v2::{MachineUnitState, UnitStatus};
use model::{ActiveState, Activity, DesiredState, Order};

use crate::phase::{Phase, phase};
use crate::state::current_state;
use crate::{Goal, Reason, global, order};

/// How long a phase that may be older than the request must last before it is taken as the outcome.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// As [`REPORT_DELAY`], where the status is polled and arrives late.
const POLLED_REPORT_DELAY: Duration = Duration::from_millis(1500);
/// How long to wait for the reason of a crash.
const EXPLANATION_LIMIT: Duration = Duration::from_secs(5);
/// How long the cluster may take to show a request, or a machine to act on it. After that, the
/// status is taken as it is. This is longer than a lost server may stay away.
const CONFIRMATION_LIMIT: Duration = Duration::from_secs(15);

/// One unit that a command waits for.
#[derive(Debug)]
pub struct TrackedUnit {
    goal: Goal,
    /// Hash of the submitted unit file, if there was one.
    hash: Option<String>,
    /// How long the unit must be active without a crash; zero if a completed start is enough.
    pub settle_time: Duration,
    /// Whether the request changes the unit file or the desired state, or starts the unit again.
    is_change: bool,
    /// Whether it starts the unit again. The new attempt may end as the previous one did.
    starts_again: bool,
    /// The order that the request has given to the unit.
    pub order: Option<Order>,
    /// What machines reported before the request. For a global unit, an entry is dropped when its
    /// machine reports anything else.
    states_before: Vec<MachineUnitState>,
    /// Whether the cluster's records have shown the request. Before that, `Phase::Superseded` only
    /// means that the status lags behind; afterwards, that another client has changed the unit.
    confirmed: bool,
    /// Whether systemd has been seen starting or stopping the unit since it was `confirmed`.
    acted: bool,
    /// The latest status.
    pub status: UnitStatus,
    phase: Phase,
    /// When the unit entered its phase.
    phase_since: Duration,
    /// The latest time that the caller has supplied.
    now: Duration,
}

/// Why a unit did not reach its goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureCause {
    /// The unit failed.
    Failed(Reason),
    /// No machine can run the unit.
    Pending(Reason),
    /// Another client changed the unit.
    Superseded(Reason),
    /// The time limit of the command has passed.
    TimedOut(Reason),
}

impl TrackedUnit {
    /// The request starts a unit again that is down although it is launched.
    #[must_use]
    pub fn starting_again(mut self) -> Self {
        self.is_change = true;
        self.starts_again = true;
        self
    }

    /// The request has given an order to the unit.
    #[must_use]
    pub fn with_order(mut self, order: Order) -> Self {
        self.phase = order::phase(order, self.phase, &self.status);
        self.order = Some(order);
        self
    }

    /// Starts tracking a unit. `before` is its status before the request, `hash` that of the
    /// submitted unit file, if there was one.
    pub fn new(goal: Goal, before: &UnitStatus, hash: Option<String>, now: Duration) -> Self {
        let phase = phase(goal, hash.as_deref(), before);
        TrackedUnit {
            goal,
            settle_time: Duration::ZERO,
            is_change: hash.is_some() || before.desired_state != goal.desired_state(),
            starts_again: false,
            order: None,
            hash,
            states_before: before.states.clone(),
            confirmed: !matches!(phase, Phase::Superseded(_)),
            acted: false,
            status: before.clone(),
            phase,
            phase_since: now,
            now,
        }
    }

    /// Records that time has passed.
    pub fn advance(&mut self, now: Duration) {
        self.now = now;
    }

    fn time_in_phase(&self) -> Duration {
        self.now.saturating_sub(self.phase_since)
    }

    fn must_settle(&self) -> bool {
        !self.settle_time.is_zero()
    }

    /// Records a new status.
    pub fn update(&mut self, mut status: UnitStatus, now: Duration) {
        self.now = now;
        self.note_late_explanations(&status);
        if status.global {
            // forget the earlier state of a machine once it reports another, so that the same
            // failure counts as new if it comes again
            self.states_before.retain(|it| status.states.contains(it));
            // machines on which the unit keeps running still report its earlier crashes
            let is_untouched = |state: &&mut MachineUnitState| {
                state.is_ready() && self.states_before.contains(state)
            };
            let untouched = status.states.iter_mut().filter(is_untouched);
            untouched.for_each(|state| state.crash.clear());
        }
        let mut phase = phase(self.goal, self.hash.as_deref(), &status);
        if let Some(order) = self.order {
            phase = order::phase(order, phase, &status);
        }
        self.confirmed |= !matches!(phase, Phase::Superseded(_));
        let is_acting =
            |state: &MachineUnitState| state.starting || state.activity().is_transitional();
        self.acted |= self.confirmed && status.states.iter().any(is_acting);
        if std::mem::discriminant(&phase) != std::mem::discriminant(&self.phase) {
            self.phase_since = now;
        }
        self.phase = phase;
        self.status = status;
    }

    /// Updates the states from before the request that have only gained the reason of a crash. A
    /// machine adds the reason when it has found it in the journal, which must not look like a new
    /// attempt.
    fn note_late_explanations(&mut self, status: &UnitStatus) {
        for state in status.states.iter().filter(|it| !it.crash.is_empty()) {
            let unexplained = MachineUnitState {
                crash: String::new(),
                ..state.clone()
            };
            let mut states_before = self.states_before.iter_mut();
            if let Some(before) = states_before.find(|before| **before == unexplained)
                && matches!(state.activity(), Activity::Failed | Activity::Restarting)
            {
                before.clone_from(state);
            }
        }
    }

    /// The outcome, or `None` while the unit is on its way. `is_polled`: the status comes from API
    /// v1, which does not report start jobs.
    pub fn outcome(&self, is_polled: bool) -> Option<Result<(), FailureCause>> {
        if self.status.rescheduling && self.confirmed && !self.goal.is_shutdown() {
            // the outcome is that on the next machine
            return None;
        }
        let report_delay = if is_polled {
            POLLED_REPORT_DELAY
        } else {
            REPORT_DELAY
        };
        let job_ended = !is_polled && self.goal == Goal::Started && self.start_job_ended();
        let is_due_to_request = self.acted || job_ended || self.time_in_phase() >= report_delay;
        if let Some(crash) = self.crash() {
            let problem = match &self.phase {
                // prefer the reason of the phase, which also names the machine
                Phase::Failed(problem) if !self.must_settle() => problem.clone(),
                _ => Reason::Reported(crash.to_owned()),
            };
            return Some(Err(FailureCause::Failed(problem)));
        }
        match &self.phase {
            Phase::Reached => (self.time_in_phase() >= self.settle_time).then_some(Ok(())),
            Phase::ProbablyReached | Phase::Skipped(_) if self.is_previous_attempt() => None,
            Phase::ProbablyReached if is_due_to_request => Some(self.check_exit()),
            // wait before accepting a skip, because the leader may yet try another machine
            Phase::Skipped(_) if self.time_in_phase() >= report_delay => Some(Ok(())),
            Phase::Interrupted(problem) if self.time_in_phase() >= CONFIRMATION_LIMIT => {
                Some(Err(FailureCause::Failed(problem.clone())))
            }
            // A problem from before the request, such as a failed start, fails a stop only if the
            // unit stays active.
            Phase::Failed(problem) if self.goal.is_shutdown() && self.predates_request(problem) => {
                let mut states = self.status.states.iter();
                let stays_up = states.any(|state| state.active_state() == ActiveState::Active);
                (stays_up && self.time_in_phase() >= CONFIRMATION_LIMIT)
                    .then(|| Err(FailureCause::Failed(problem.clone())))
            }
            Phase::Failed(_) if self.awaits_crash_reason() || self.awaits_report_of_start() => None,
            Phase::Failed(problem) if is_due_to_request => {
                Some(Err(FailureCause::Failed(problem.clone())))
            }
            Phase::Superseded(change)
                if self.confirmed || self.time_in_phase() >= CONFIRMATION_LIMIT =>
            {
                Some(Err(FailureCause::Superseded(change.clone())))
            }
            _ => None,
        }
    }

    /// Whether a failure because of another unit may still pass: its machine tries again as soon as that
    /// unit is there.
    pub fn may_recover(&self) -> bool {
        self.time_in_phase() < CONFIRMATION_LIMIT
    }

    /// Whether the machine has not reported yet what has become of the requested start.
    fn awaits_report_of_start(&self) -> bool {
        let is_unchanged = if self.status.global {
            let states = self.status.states.iter();
            let mut failed = states.filter(|state| global::failure(state).is_some());
            failed.all(|state| self.states_before.contains(state))
        } else {
            !self.acted && self.status.states == self.states_before
        };
        let is_start = self.is_change && self.goal == Goal::Started;
        is_start && is_unchanged && self.time_in_phase() < CONFIRMATION_LIMIT
    }

    /// Whether the machine still reports how the unit had ended before it was asked to start again.
    fn is_previous_attempt(&self) -> bool {
        self.starts_again && !self.status.states.is_empty() && self.awaits_report_of_start()
    }

    /// Fails a service that has exited although it must keep running for its settle time. A job may
    /// end.
    fn check_exit(&self) -> Result<(), FailureCause> {
        if self.must_settle()
            && let Some(state) = current_state(&self.status)
            && state.activity() == Activity::Exited
        {
            return Err(FailureCause::Failed(Reason::Reported(state.ending.clone())));
        }
        Ok(())
    }

    /// Why the unit has crashed, if it must settle or its start has failed. systemd may have restarted it.
    fn crash(&self) -> Option<&str> {
        if self.status.global {
            // its phase considers all machines
            return None;
        }
        let is_order_open = self
            .order
            .is_some_and(|it| order::result(it, &self.status).is_none());
        if !self.confirmed || is_order_open {
            // the status is still about the run before the request
            return None;
        }
        let state = current_state(&self.status)?;
        // systemd may have restarted the unit before its machine could report the failed start
        let has_start_failed = self.goal == Goal::Started && state.start_failed;
        if !self.must_settle() && !has_start_failed {
            return None;
        }
        let is_new = !state.crash.is_empty() && !self.states_before.contains(state);
        is_new.then_some(&state.crash)
    }

    /// Whether the machine is about to report why the unit has crashed.
    fn awaits_crash_reason(&self) -> bool {
        let has_reason = current_state(&self.status).is_none_or(|state| !state.problem.is_empty());
        self.must_settle()
            && !self.status.global
            && !has_reason
            && self.time_in_phase() < EXPLANATION_LIMIT
    }

    /// Whether the machine reports that the start job has ended. A report from before the request
    /// counts only if the request changes nothing.
    fn start_job_ended(&self) -> bool {
        current_state(&self.status).is_some_and(|state| {
            let ended = state.current_state == DesiredState::Launched && !state.starting;
            let is_outdated = self.is_change && self.states_before.contains(state);
            ended && !is_outdated
        })
    }

    /// Whether a machine reported this problem before the request.
    fn predates_request(&self, reason: &Reason) -> bool {
        let Reason::State { problem, .. } = reason else {
            return false;
        };
        !problem.is_empty() && self.states_before.iter().any(|it| it.problem == *problem)
    }

    /// Whether the outcome is due within moments.
    pub fn is_settling(&self) -> bool {
        match self.phase {
            Phase::Reached | Phase::ProbablyReached => true,
            Phase::Failed(_) => self.time_in_phase() < POLLED_REPORT_DELAY,
            // the machine checks that the service does not fail at once
            Phase::InProgress(_) => current_state(&self.status).is_some_and(|state| {
                state.starting
                    && state.problem.is_empty()
                    && state.active_state() == ActiveState::Active
            }),
            _ => false,
        }
    }

    /// What the unit is waiting for, or its state.
    pub fn reason(&self) -> &Reason {
        match &self.phase {
            Phase::Reached if self.must_settle() => &Reason::Unsettled,
            Phase::Reached | Phase::ProbablyReached => &Reason::NoResult,
            Phase::Superseded(_) => &Reason::Unconfirmed,
            Phase::Failed(reason)
            | Phase::InProgress(reason)
            | Phase::Interrupted(reason)
            | Phase::Pending(reason)
            | Phase::Skipped(reason) => reason,
        }
    }

    /// How long the unit has been pending. `None` if it is not.
    pub fn pending_time(&self) -> Option<Duration> {
        matches!(self.phase, Phase::Pending(_)).then(|| self.time_in_phase())
    }
}

#[cfg(test)]
mod tests {
    use api_types::v2::Extensible;

    use super::*;

    fn status(desired: &str, state: Option<MachineUnitState>) -> UnitStatus {
        UnitStatus {
            name: "a.service".to_owned(),
            exists: true,
            hash: "v1".to_owned(),
            desired_state: Extensible::from_name(desired),
            current_state: state
                .as_ref()
                .map_or(Extensible::Absent, |state| state.current_state.clone()),
            machine_id: "m1".to_owned(),
            states: state.into_iter().collect(),
            ..UnitStatus::default()
        }
    }

    fn state(current: &str, active: &str, starting: bool) -> Option<MachineUnitState> {
        Some(MachineUnitState {
            machine_id: "m1".to_owned(),
            load: "loaded".to_owned(),
            active: active.to_owned(),
            sub: "dead".to_owned(),
            current_state: Extensible::from_name(current),
            starting,
            ..MachineUnitState::default()
        })
    }

    /// Starts a unit with the status `before`.
    fn start(before: &UnitStatus) -> TrackedUnit {
        TrackedUnit::new(Goal::Started, before, None, Duration::ZERO)
    }

    fn outcome_of(unit: &mut TrackedUnit, state: Option<MachineUnitState>) -> Option<bool> {
        unit.update(status("launched", state), unit.now);
        unit.outcome(false).map(|outcome| outcome.is_ok())
    }

    #[test]
    fn the_end_of_the_start_job_decides_the_outcome() {
        let loaded = status("loaded", state("loaded", "inactive", false));
        for (end, outcome) in [("inactive", true), ("failed", false)] {
            let mut unit = start(&loaded);
            let mut after = |state| outcome_of(&mut unit, state);
            assert_eq!(after(state("loaded", "inactive", false)), None);
            assert_eq!(after(state("launched", "inactive", true)), None);
            assert_eq!(after(state("launched", end, false)), Some(outcome));
        }
    }

    #[test]
    fn a_state_from_before_the_request_decides_nothing() {
        for before in ["inactive", "failed"] {
            let state_before = || state("launched", before, false);
            let mut destroyed = status("inactive", state_before());
            destroyed.exists = false;
            let mut unit = start(&destroyed);
            assert_eq!(outcome_of(&mut unit, state_before()), None);
            assert_eq!(outcome_of(&mut unit, None), None);
            let mut launched_already = start(&status("launched", state_before()));
            assert!(outcome_of(&mut launched_already, state_before()).is_some());
        }
    }

    #[test]
    fn an_earlier_failure_does_not_count_while_the_leader_is_slow() {
        let failed = || state("launched", "failed", false);
        let mut unit = start(&status("loaded", failed()));
        unit.update(status("launched", failed()), unit.now);
        unit.advance(unit.now + 2 * REPORT_DELAY);
        assert_eq!(unit.outcome(false), None);
        unit.advance(unit.now + CONFIRMATION_LIMIT);
        assert!(matches!(unit.outcome(false), Some(Err(_))));
    }

    #[test]
    fn the_late_explanation_of_an_earlier_crash_is_no_new_failure() {
        let failed = || state("launched", "failed", false);
        let mut unit = start(&status("launched", failed())).starting_again();
        let crash = "crashed: killed".to_owned();
        let explained = failed().map(|state| MachineUnitState { crash, ..state });
        assert_eq!(outcome_of(&mut unit, explained), None);
        let running = state("launched", "active", false);
        assert_eq!(outcome_of(&mut unit, running), Some(true));
    }

    #[test]
    fn another_attempt_at_an_earlier_stop_does_not_fail_a_start() {
        let busy = |active| {
            let problem = "target is busy".to_owned();
            state("launched", active, false).map(|state| MachineUnitState { problem, ..state })
        };
        let mut unit = start(&status("loaded", busy("active")));
        assert_eq!(outcome_of(&mut unit, busy("deactivating")), None);
        let running = state("launched", "active", false);
        assert_eq!(outcome_of(&mut unit, running), Some(true));
    }

    fn skipped(start_request: u64) -> UnitStatus {
        let skipped = state("launched", "inactive", false).map(|state| MachineUnitState {
            activity: Activity::Skipped.into(),
            start_request,
            ..state
        });
        status("launched", skipped)
    }

    #[test]
    fn a_new_attempt_counts_when_the_machine_has_recorded_it() {
        let mut unit = start(&skipped(0)).starting_again();
        unit.advance(unit.now + 2 * REPORT_DELAY);
        assert_eq!(unit.outcome(false), None);
        unit.update(skipped(1_795_824_004_000), unit.now);
        assert_eq!(unit.outcome(false), Some(Ok(())));
    }

    #[test]
    fn a_unit_has_no_outcome_while_the_leader_has_another_machine_to_try() {
        let failed = status("launched", state("launched", "failed", false));
        for mut down in [skipped(0), failed] {
            let mut unit = start(&status("inactive", None));
            down.rescheduling = true;
            unit.update(down, unit.now);
            unit.advance(unit.now + 2 * CONFIRMATION_LIMIT);
            assert_eq!(unit.outcome(false), None);
            let running = state("launched", "active", false);
            assert_eq!(outcome_of(&mut unit, running), Some(true));
        }
    }

    #[test]
    fn with_api_v1_a_state_must_last_to_count() {
        let mut unit = start(&status("loaded", state("loaded", "inactive", false)));
        unit.update(
            status("launched", state("launched", "inactive", false)),
            unit.now,
        );
        assert_eq!(unit.outcome(true), None);
        unit.advance(unit.now + POLLED_REPORT_DELAY);
        assert_eq!(unit.outcome(true), Some(Ok(())));
    }
}
