//! `fleet:fence.service`: ends fenced units before another machine may claim them.
//!
//! systemd stops them when the lease ends, but not always in time: a stop job waits for the units that
//! are ordered after it, a start job replaces it, and no job runs during a reload. So this process is
//! there beforehand, and then needs neither systemd nor fleetd.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use systemd::{Bus, DbusSystemd, LeaseClock, kill_processes};
use tokio::time::sleep;

use crate::unit_files::fence::tokens;

/// No unit has less time to stop.
const PAUSE_DURING_LEASE: Duration = Duration::from_secs(1);
const PAUSE_AFTER_LEASE: Duration = Duration::from_millis(50);

/// Runs until the lease has ended, and no fenced unit runs or can start.
///
/// # Errors
/// systemd does not answer at the start.
#[boxed::future]
pub async fn guard_lease(runtime_units: &Path, drop_ins: &Path) -> io::Result<()> {
    let bus = if runtime_units.ends_with("user") {
        Bus::User
    } else {
        Bus::System
    };
    let clock = async { LeaseClock::new(DbusSystemd::connect(bus).await?, runtime_units).await };
    let (mut clock, mut revoked) = (clock.await.map_err(io::Error::other)?, BTreeSet::new());
    loop {
        if clock.since_end().is_none() {
            revoked.clear();
            sleep(PAUSE_DURING_LEASE).await;
            continue;
        }
        let mut is_done = true;
        for token in tokens(runtime_units, drop_ins) {
            is_done = false;
            if clock.since_end() >= Some(token.stop_time) {
                // systemd runs no command of the unit without it; the next round repeats a failure
                let _ = os::file::remove(token.path);
                revoked.insert(token.unit);
            }
        }
        for unit in &revoked {
            is_done &= !kill_processes(bus, unit);
        }
        if is_done {
            return Ok(());
        }
        sleep(PAUSE_AFTER_LEASE).await;
    }
}
