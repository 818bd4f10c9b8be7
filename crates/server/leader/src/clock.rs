//! The clock that plans are made with.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, sleep_until};

/// A monotonic clock that starts at the current time of day.
///
/// Setting the system clock does not affect it, and so does not prolong the absence of a machine.
pub(crate) struct Clock {
    started_at: Instant,
    /// The time of day at the start, since the Unix epoch.
    start_time: Duration,
}

impl Clock {
    pub(crate) fn start() -> Self {
        let start_time = SystemTime::now().duration_since(UNIX_EPOCH);
        Clock {
            started_at: Instant::now(),
            start_time: start_time.unwrap_or_default(),
        }
    }

    /// The time since the Unix epoch.
    pub(crate) fn now(&self) -> Duration {
        self.start_time + self.started_at.elapsed()
    }

    /// Sleeps until a time since the Unix epoch; forever if there is none.
    pub(crate) async fn sleep_until(&self, time: Option<Duration>) {
        let deadline = time.and_then(|time| {
            let since_start = time.saturating_sub(self.start_time);
            self.started_at.checked_add(since_start)
        });
        match deadline {
            Some(deadline) => sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    }
}
