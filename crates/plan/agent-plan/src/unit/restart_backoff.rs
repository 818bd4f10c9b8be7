//! Restarts units with `RescheduleAfter=` that keep failing.
//!
//! systemd restarts a unit first, as its file says. When it gives up, fleetd starts the unit again
//! after increasing pauses, until the unit has failed as often as `RescheduleAfter=` allows. Then
//! the leader moves it to another machine. fleetd does not restart units without this option.

use std::time::Duration;

use model::format_time_span;

use crate::time::Pauses;

const PAUSES: Pauses = Pauses {
    first: Duration::from_secs(5),
    longest: Duration::from_secs(300),
};
/// A unit that was active for this long starts with a new count.
pub(super) const HEALTHY_AFTER: Duration = Duration::from_secs(600);

/// The consecutive failures of a unit.
#[derive(Debug, Default)]
pub(crate) struct RestartBackoff {
    failures: u32,
    /// Whether the failure after the latest start was counted.
    counted: bool,
    /// When the unit first became active after its latest start.
    active_since: Option<Duration>,
    /// When fleetd starts the failed unit again; none if no restart is planned.
    restart_at: Option<Duration>,
    /// The message about the failures. Unlike the count, it is cleared once the unit is active.
    problem: Option<String>,
}

impl RestartBackoff {
    /// Returns the number of consecutive failures; 0 for a unit without `RescheduleAfter=`.
    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    pub(crate) fn problem(&self) -> Option<&String> {
        self.problem.as_ref()
    }

    pub(crate) fn restart_at(&self) -> Option<Duration> {
        self.restart_at
    }

    /// Whether the failure after the latest start was counted already.
    pub(crate) fn is_counted(&self) -> bool {
        self.counted
    }

    pub(crate) fn started(&mut self) {
        self.counted = false;
        self.restart_at = None;
        self.active_since = None;
    }

    /// The unit is active.
    pub(crate) fn recovered(&mut self, now: Duration) {
        self.problem = None;
        self.active_since.get_or_insert(now);
    }

    /// Counts a failure. The unit may fail `limit` times before it is moved; without a limit it is
    /// not restarted.
    pub(crate) fn count_failure(&mut self, now: Duration, limit: Option<u32>) {
        self.counted = true;
        let Some(limit) = limit else {
            return;
        };
        let active_since = self.active_since.take();
        if active_since.is_some_and(|since| now >= since + HEALTHY_AFTER) {
            self.failures = 0;
        }
        self.failures += 1;
        let count = match self.failures {
            1 => "failed once".to_owned(),
            failures => format!("failed {failures} times"),
        };
        if self.failures >= limit {
            self.problem = Some(format!(
                "{count}; not restarted on this machine (RescheduleAfter={limit})"
            ));
            return;
        }
        let pause = PAUSES.after(self.failures - 1);
        self.restart_at = Some(now + pause);
        self.problem = Some(format!(
            "{count}; restarted after {} (RescheduleAfter={limit})",
            format_time_span(pause.as_secs())
        ));
    }

    /// Returns whether the unit must be restarted now, once for each restart.
    pub(crate) fn take_due(&mut self, now: Duration) -> bool {
        let is_due = self.restart_at.is_some_and(|restart_at| restart_at <= now);
        if is_due {
            self.restart_at = None;
        }
        is_due
    }
}
