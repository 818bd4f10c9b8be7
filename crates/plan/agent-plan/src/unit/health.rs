//! Judges the results of a unit's health check (`HealthCheck=`), and times its restarts.
//!
//! ```text
//!                    a success                HealthCheckFailures= in a row
//!   Starting ──────────────────────▶ Ready ─────────────────────────────────▶ Unhealthy
//!      │                               ▲───────────── a success ──────────────────┤
//!      └───────────────── no success within HealthCheckStartSec= ─────────────────▶
//! ```
//!
//! A verdict is about one run of the unit. Each new run begins as starting, whoever has started it.
//!
//! A *strike* is a failure that counts for `RescheduleAfter=`. If web@1 keeps failing while its
//! *peers* web@2 and web@3 are ready, it gets a strike. If all three fail, a move would not help.

use std::time::Duration;

use model::requirements::{HealthAction, HealthCheck};
use model::{ActiveState, Health, HealthStatus};

use super::restart_backoff::HEALTHY_AFTER;
use super::seen::Seen;
use crate::time::{Pauses, Time};

const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// Time for other machines to publish that their checks fail, too.
const PUBLICATION_TIME: Duration = Duration::from_secs(1);
/// Time for the leader to move a unit that has reached its `RescheduleAfter=`.
const MOVE_TIME: Duration = Duration::from_secs(30);
/// An output that differs each time, as one with a time of day does, is published this often.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(30);
/// The times of a run and of a verdict are compared in whole seconds.
const TIME_TOLERANCE: u64 = 1;

/// What the check of a unit has found, and what follows from it.
#[derive(Debug, Default)]
pub(crate) struct HealthState {
    /// What is published, apart from `recovering`.
    health: Health,
    /// When the status began.
    since: Duration,
    output_since: Duration,
    /// The run that is being checked; none while the unit is not active.
    run: Option<Run>,
    /// The number of the latest run. Results of checks with another number are ignored.
    runs: u64,
    /// What an earlier agent has noted, until the status of the unit is known.
    inherited: Option<Health>,
    /// Whether the health has changed since it was noted on the disk. The note lets the agent
    /// continue after a restart of fleetd.
    is_unnoted: bool,
    restart: Restart,
    /// Whether nothing else is to happen to the unit, such as a stop or an update.
    may_restart: bool,
    /// How often in a row the unit was unhealthy for a reason of its own (`RescheduleAfter=`).
    strikes: u32,
    cause: Cause,
}

/// Whether the cause of a failure is in the unit itself.
///
/// When a database returns, its clients recover one after the other, each with its next check. The last
/// one then seems to fail alone, and only another failure shows that it does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Cause {
    /// Its peers fail, too, or their health is unknown.
    #[default]
    Unknown,
    /// Its peers were ready after its latest check.
    Suspected,
    /// The unit has failed another check while it was suspected.
    Own,
}

#[derive(Debug)]
struct Run {
    /// The Unix time at which the unit became active. It tells one run from the next.
    active_since: Option<Duration>,
    /// The end of `HealthCheckStartSec=`.
    ready_by: Duration,
    /// The failed checks in a row.
    failures: u32,
    /// Whether a check of the run has passed, or may have passed under an earlier agent.
    has_passed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Restart {
    #[default]
    None,
    Due {
        at: Duration,
        /// Whether the failure is among the `strikes`.
        is_counted: bool,
    },
    /// The unit was restarted, and has until `until` to become ready or unhealthy.
    InProgress { at: Duration, until: Duration },
}

impl HealthState {
    pub(crate) fn inherit(health: Option<Health>) -> HealthState {
        HealthState {
            inherited: health,
            ..HealthState::default()
        }
    }

    /// Returns what to publish while the unit is up.
    pub(crate) fn report(&self) -> Health {
        let recovering = match self.restart {
            Restart::None => false,
            Restart::Due { .. } => self.may_restart,
            Restart::InProgress { .. } => true,
        };
        Health {
            recovering,
            ..self.health.clone()
        }
    }

    pub(crate) fn status(&self) -> HealthStatus {
        self.health.status
    }

    /// Returns the number of the run to check, and until when it may take to become ready.
    pub(crate) fn run(&self) -> Option<(u64, Duration)> {
        self.run.as_ref().map(|run| (self.runs, run.ready_by))
    }

    /// Returns the failures that count for `RescheduleAfter=`. There are none before it is known that the
    /// present one is the unit's own, so that the leader never moves a unit because of earlier ones.
    pub(crate) fn strikes(&self) -> u32 {
        match self.restart {
            Restart::Due { is_counted, .. } if is_counted => self.strikes,
            _ => 0,
        }
    }

    /// Returns when the unhealthy unit is to be restarted, and since when it has been unhealthy.
    pub(crate) fn restart_due(&self) -> Option<(Duration, Duration)> {
        match self.restart {
            Restart::Due { at, .. } if self.may_restart => Some((at, self.since)),
            _ => None,
        }
    }

    /// Returns when a restart began whose outcome is open, and when it counts as over.
    pub(crate) fn restart_in_progress(&self) -> Option<(Duration, Duration)> {
        match self.restart {
            Restart::InProgress { at, until } => Some((at, until)),
            _ => None,
        }
    }

    /// Returns whether the health must be noted for the next agent, once for each change.
    pub(crate) fn take_unnoted(&mut self) -> bool {
        std::mem::take(&mut self.is_unnoted)
    }

    /// Forgets the restarts: they say nothing about the next version, or about a start by an operator.
    pub(crate) fn forget_restarts(&mut self) {
        (self.health.restarts, self.strikes) = (0, 0);
    }

    /// Asks for a new verdict about a unit that keeps running with another configuration or check.
    pub(crate) fn check_again(&mut self) {
        self.health.redirect.clear();
        match &mut self.run {
            Some(run) if self.health.status == HealthStatus::Ready => {
                // begin a new run, so that results which are still on their way are ignored
                self.runs += 1;
                (run.failures, run.ready_by) = (0, Duration::ZERO);
                (self.health.unconfirmed, self.is_unnoted) = (true, true);
            }
            // the next look at the status begins another run
            _ => self.run = None,
        }
    }

    /// Whether the next result is awaited.
    pub(crate) fn awaits_verdict(&self) -> bool {
        self.health.status == HealthStatus::Starting || self.health.unconfirmed
    }

    /// Begins and ends runs as the status of the unit says.
    pub(crate) fn follow_status(&mut self, check: Option<&HealthCheck>, seen: &Seen, now: Time) {
        let Some(check) = check else {
            *self = HealthState {
                runs: self.runs,
                ..HealthState::default()
            };
            return;
        };
        if seen.status.is_none() {
            return;
        }
        let is_active = seen.current_state() == Some(ActiveState::Active);
        let is_over = |run: &Run| !is_active || run.active_since != seen.since;
        if self.run.as_ref().is_some_and(is_over) {
            self.run = None;
            self.health.names.clear();
            self.set_status(HealthStatus::Starting, check, now);
        }
        if !seen.is_up() {
            self.health.output.clear();
        }
        let inherited = self.inherited.take();
        // a unit whose restart is queued is still active with its previous run
        let awaits_restart = seen.is_starting() && inherited.is_none();
        if is_active && self.run.is_none() && !awaits_restart {
            self.set_status(HealthStatus::Starting, check, now);
            self.health.redirect.clear();
            self.runs += 1;
            self.run = Some(Run {
                active_since: seen.since,
                ready_by: now.monotonic + check.start_period,
                failures: 0,
                has_passed: false,
            });
        }
        if let Some(noted) = inherited {
            self.adopt(noted, check, now);
        }
    }

    /// Continues with the verdict of an earlier agent, if it is about the present run.
    fn adopt(&mut self, noted: Health, check: &HealthCheck, now: Time) {
        let began = self.run.as_ref().and_then(|run| run.active_since);
        let latest = noted.since.saturating_add(TIME_TOLERANCE);
        let is_same_run = began.is_some_and(|began| began.as_secs() <= latest);
        if is_same_run {
            if let Some(run) = &mut self.run {
                run.has_passed = noted.status != HealthStatus::Starting;
            }
            self.health.restarts = noted.restarts;
            self.set_status(noted.status, check, now);
            (self.health, self.is_unnoted) = (noted, false);
        } else if noted.status == HealthStatus::Starting {
            self.health.restarts = noted.restarts;
        }
    }

    /// Ends a restart whose time is up, and notes whether the unit is free to be restarted. Returns
    /// whether the published health may have changed.
    pub(crate) fn follow(&mut self, may_restart: bool, now: Duration) -> bool {
        let is_over = matches!(self.restart, Restart::InProgress { until, .. } if until <= now);
        if is_over {
            self.restart = Restart::None;
        }
        let is_due = matches!(self.restart, Restart::Due { .. });
        let changes_recovering = is_due && self.may_restart != may_restart;
        self.may_restart = may_restart;
        is_over || changes_recovering
    }

    /// Takes the result of a check of the run with this number.
    pub(crate) fn checked(
        &mut self,
        check: &HealthCheck,
        number: u64,
        result: Result<(), String>,
        now: Time,
    ) {
        let Some(run) = self.run.as_mut().filter(|_| number == self.runs) else {
            return;
        };
        if result.is_ok() {
            run.failures = 0;
            if self.health.unconfirmed {
                self.health.unconfirmed = false;
                self.is_unnoted = true;
            }
        } else {
            run.failures = run.failures.saturating_add(1);
            if self.cause == Cause::Suspected {
                self.cause = Cause::Own;
            }
        }
        let previous = self.health.status;
        run.has_passed |= result.is_ok();
        let is_unproved = !run.has_passed;
        let has_time_left = previous == HealthStatus::Starting && now.monotonic < run.ready_by;
        let status = match result {
            Ok(()) => HealthStatus::Ready,
            Err(_) if run.failures < check.failures || has_time_left => previous,
            Err(_) => HealthStatus::Unhealthy,
        };
        if status != previous {
            self.set_status(status, check, now);
        }
        let is_output_due = status != previous
            || self.health.output.is_empty()
            || now.monotonic >= self.output_since + OUTPUT_INTERVAL;
        let output = result.err().filter(|_| status != HealthStatus::Ready);
        let mut output = output.unwrap_or_default();
        // name the limit if the unit file does not
        let is_late = status == HealthStatus::Unhealthy && is_unproved;
        if is_late && check.start_period == HealthCheck::DEFAULT_START_PERIOD {
            let seconds = check.start_period.as_secs();
            output +=
                &format!("; no success within {seconds}s of the start (HealthCheckStartSec=)");
        }
        if is_output_due && output != self.health.output {
            (self.health.output, self.output_since) = (output, now.monotonic);
        }
    }

    /// Takes the redirect with which the check of the run with this number passes.
    pub(crate) fn redirected(&mut self, number: u64, redirect: String) {
        if number == self.runs {
            self.health.redirect = redirect;
        }
    }

    /// Takes the result of a `NameCheck=` of the run with this number.
    pub(crate) fn name_checked(&mut self, number: u64, name: String, has_passed: bool) {
        if number == self.runs && self.run.is_some() {
            let names = &mut self.health.names;
            self.is_unnoted |= if has_passed {
                names.insert(name)
            } else {
                names.remove(&name)
            };
        }
    }

    /// Enters a status, and schedules or cancels the restart. A unit that has been ready for
    /// [`HEALTHY_AFTER`] begins again with the shortest pause.
    fn set_status(&mut self, status: HealthStatus, check: &HealthCheck, now: Time) {
        if self.health.status == HealthStatus::Ready && now.monotonic >= self.since + HEALTHY_AFTER
        {
            self.forget_restarts();
        }
        self.restart = match (status, self.restart) {
            (HealthStatus::Unhealthy, _) if check.action == HealthAction::Restart => Restart::Due {
                at: now.monotonic + pauses(check).after(self.health.restarts),
                is_counted: false,
            },
            (HealthStatus::Starting, restart @ Restart::InProgress { .. }) => restart,
            _ => Restart::None,
        };
        (self.health.status, self.health.since) = (status, now.unix.as_secs());
        self.health.unconfirmed = false;
        (self.since, self.cause) = (now.monotonic, Cause::Unknown);
        self.is_unnoted |= status != HealthStatus::Starting;
    }

    /// Takes whether the unit is known to fail while its peers are ready.
    pub(crate) fn set_fails_alone(&mut self, fails_alone: bool) {
        self.cause = match self.cause {
            _ if !fails_alone => Cause::Unknown,
            Cause::Unknown => Cause::Suspected,
            cause => cause,
        };
    }

    /// Whether the next check decides if the unit fails alone.
    pub(crate) fn awaits_confirmation(&self) -> bool {
        self.cause == Cause::Suspected
    }

    /// Counts the present failure once, if it is the unit's own. Returns whether it was counted.
    ///
    /// `limit` is `RescheduleAfter=`. With 3, the third strike sets the restart to `MOVE_TIME` from
    /// now, so that the leader can move the unit first.
    pub(crate) fn count_strike(&mut self, limit: u32, now: Duration) -> bool {
        let Restart::Due { at, is_counted } = &mut self.restart else {
            return false;
        };
        if self.cause != Cause::Own || *is_counted {
            return false;
        }
        *is_counted = true;
        self.strikes = self.strikes.saturating_add(1);
        if self.strikes >= limit {
            *at = now + MOVE_TIME;
        }
        true
    }

    /// The machine is about to ask systemd for the restart.
    pub(crate) fn begin_restart(&mut self, check: &HealthCheck, now: Time) {
        self.restart = Restart::InProgress {
            at: now.monotonic,
            until: now.monotonic + check.start_period + check.interval,
        };
        self.health.restarts = self.health.restarts.saturating_add(1);
        self.set_status(HealthStatus::Starting, check, now);
        (self.run, self.is_unnoted) = (None, true);
    }
}

/// Returns the pauses before the restarts of an unhealthy unit. The first pause is long enough for
/// the checks of all other units to notice a cause that they have in common.
fn pauses(check: &HealthCheck) -> Pauses {
    let first = check.interval + check.timeout + PUBLICATION_TIME;
    Pauses {
        first,
        longest: LONGEST_PAUSE.max(first),
    }
}
