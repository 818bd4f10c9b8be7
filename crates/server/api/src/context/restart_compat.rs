//! Keeps `fleetctl restart` of fleet 1.0 working.
//!
//! That command works in two steps:
//!
//! 1. It sets the desired state to `loaded`, then polls every 250 ms until the current state is
//!    `launched`.
//! 2. It sets the desired state to `launched`, then polls until the current state is `launched`.
//!
//! Step 1 waits for the wrong state. It ends only because the servers of fleet 1.0 are slow: the
//! first poll still sees the state from before the change. This fleetd stops the unit before that
//! poll, and the command would hang. Therefore the first poll after a launched unit was set to
//! `loaded` still reports `launched`. `fleetctl stop`, which sends the same request and waits for
//! `loaded`, sees it on its next poll.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::{HeaderMap, header};
use tokio::time::Instant;
use unitfile::UnitName;

/// All polls within this time see the old state. The client's first one comes after 250 ms.
const FIRST_POLL_WINDOW: Duration = Duration::from_millis(400);

/// Later than that, the first poll sees the old state up to this time, for slow connections.
const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// The launched units that a client of fleet 1.0 has set to `loaded` lately.
#[derive(Default)]
pub(crate) struct RestartCompat(Mutex<BTreeMap<UnitName, StoppedUnit>>);

struct StoppedUnit {
    stopped_at: Instant,
    was_polled: bool,
}

/// Returns whether the request comes from a client that was built with fleet 1.0's libraries.
pub(crate) fn is_affected(headers: &HeaderMap) -> bool {
    let user_agent = headers.get(header::USER_AGENT);
    user_agent.is_some_and(|value| value.as_bytes().starts_with(b"google-api-go-client/"))
}

impl RestartCompat {
    /// Records that the desired state of a launched unit was set to `loaded`.
    pub(crate) fn unit_stopped(&self, unit: UnitName) {
        let mut units = self.lock();
        units.retain(|_, unit| unit.stopped_at.elapsed() < FIRST_POLL_TIMEOUT);
        let stopped = StoppedUnit {
            stopped_at: Instant::now(),
            was_polled: false,
        };
        units.insert(unit, stopped);
    }

    /// Drops the unit after any other change.
    pub(crate) fn forget(&self, unit: &UnitName) {
        self.lock().remove(unit);
    }

    /// Returns whether this poll of the unit must still report `launched`.
    pub(crate) fn reports_launched(&self, unit: &UnitName) -> bool {
        let mut units = self.lock();
        let Some(unit) = units.get_mut(unit) else {
            return false;
        };
        let is_first_poll = !unit.was_polled;
        unit.was_polled = true;
        let elapsed = unit.stopped_at.elapsed();
        elapsed < FIRST_POLL_WINDOW || (is_first_poll && elapsed < FIRST_POLL_TIMEOUT)
    }

    /// Locks the map. Ignores poisoning: every change is a single step.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<UnitName, StoppedUnit>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
