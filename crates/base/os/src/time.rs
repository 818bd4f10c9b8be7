//! The time of day, and the clock of leases.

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

/// The time since the machine booted, including any suspension. fleetd and its services measure all
/// leases on this clock, which cannot be set.
#[cfg(target_os = "linux")]
pub fn boot_time() -> Duration {
    // the clock exists since Linux 2.6.39; without it, every lease would count as expired
    let now = nix::time::ClockId::CLOCK_BOOTTIME.now();
    now.map_or(Duration::MAX, Duration::from)
}
