//! Converts between the clocks of this process and the planner's time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use agent_plan::Time;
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
            unix: unix_time(SystemTime::now()),
        }
    }

    /// Returns the instant of a monotonic time of the planner.
    pub(crate) fn instant(self, time: Duration) -> Instant {
        self.0 + time.min(self.0.elapsed() + LONGEST_SLEEP)
    }
}

pub(crate) fn unix_time(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}
