//! The time of day.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The time since the Unix epoch.
pub fn unix_time() -> Duration {
    since_epoch(SystemTime::now())
}

/// How long after the Unix epoch a time is; zero for an earlier one.
pub fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Like [`since_epoch`], in milliseconds.
pub fn unix_millis(time: SystemTime) -> u64 {
    u64::try_from(since_epoch(time).as_millis()).unwrap_or(u64::MAX)
}
