//! The lease of a fleetd before 1.5.0, which the guard honors during an upgrade and after a
//! downgrade.
//!
//! Those releases start a timer at each renewal. Its name has the end of the lease, in microseconds since
//! the start of systemd.

use std::time::Duration;

use crate::files::{GuardFiles, names_before};

impl GuardFiles {
    /// The time of the latest such timer. A timer disappears when it elapses.
    pub(crate) fn earlier_timer(&self) -> Option<Duration> {
        let timers = names_before(".timer", self.runtime_units.with_file_name("transient"));
        let times = timers.filter_map(|name| name.strip_prefix("fleet-fence-")?.parse().ok());
        times.max().map(Duration::from_micros)
    }
}
