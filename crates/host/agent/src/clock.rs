//! Converts between the clocks of this process and the planner's time.

use std::time::Duration;

use agent_plan::Time;
use os::time::unix_time;
use tokio::time::Instant;

/// The longest sleep. Deadlines may be beyond what an [`Instant`] can hold.
const LONGEST_SLEEP: Duration = Duration::from_secs(365 * 24 * 3600);

/// Counts from its creation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock(Instant);

impl Clock {
    pub(crate) fn new() -> Clock {
        Clock(Instant::now())
    }

    pub(crate) fn now(self) -> Time {
        Time {
            monotonic: self.0.elapsed(),
            unix: unix_time(),
        }
    }

    /// Returns the instant of a monotonic time of the planner.
    pub(crate) fn instant(self, time: Duration) -> Instant {
        self.0 + time.min(self.0.elapsed() + LONGEST_SLEEP)
    }
}
