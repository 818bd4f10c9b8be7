//! Fenced units (`Fence=yes`) on this machine. [`model::fence`] describes the protocol.
//!
//! A fenced unit runs only while this machine has *claimed* it in etcd and its lease is valid. Each
//! renewal of the lease re-arms a timer in systemd, which stops the fenced units if fleetd does not
//! renew the lease in time.

mod claims;
mod lease;
mod recovery;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use agent_plan::Failure;
use records::{Backoff, Membership, Registry};
use tokio::time::Instant;
use unitfile::UnitName;

use crate::unit_files::UnitFiles;

pub(crate) use recovery::StartedUnit;

/// Every machine that is connected to etcd has noticed a rollback after this time.
const ROLLBACK_NOTICED_AFTER: Duration = Duration::from_secs(15);

/// How long another machine may act on claims that a rollback has removed: until it notices the rollback, or
/// its lease ends.
pub(crate) fn unaware_of_rollback(ttl: Duration) -> Duration {
    ttl.max(ROLLBACK_NOTICED_AFTER)
}

/// The pauses between attempts to change a claim.
pub(crate) fn claim_backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(5))
}

/// The claims of this machine and the state of its lease timer.
#[derive(Debug)]
pub(crate) struct Fence<S> {
    registry: Registry,
    systemd: Arc<S>,
    files: Arc<UnitFiles>,
    state: Mutex<FenceState>,
    /// Held during each change of claims or of the timer, so that these changes follow each other.
    change: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct FenceState {
    membership: Option<Membership>,
    /// Units that this machine has claimed.
    claimed: BTreeSet<UnitName>,
    /// Units whose claims are being released.
    releasing: BTreeSet<UnitName>,
    /// When systemd stops the fenced units; none if the timer was not armed yet.
    armed_until: Option<Instant>,
    /// The lease has expired, and the reconciler has not handled that yet.
    lease_expired: bool,
    /// systemd has loaded the current drop-ins and lease units.
    files_loaded: bool,
    /// The modification time of the lease units' directory when they were last written.
    lease_units_checked: Option<SystemTime>,
}

impl<S> Fence<S> {
    pub(crate) fn new(registry: Registry, systemd: Arc<S>, files: Arc<UnitFiles>) -> Self {
        let state = FenceState {
            // an earlier agent may not have restarted the fenced units
            lease_expired: files.is_marked_lease_expired(),
            ..FenceState::default()
        };
        Fence {
            registry,
            systemd,
            files,
            state: Mutex::new(state),
            change: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the units that this machine has claimed.
    pub(crate) fn claimed(&self) -> BTreeSet<UnitName> {
        self.lock().claimed.clone()
    }

    pub(crate) fn has_claims(&self) -> bool {
        !self.lock().claimed.is_empty()
    }

    /// Returns whether systemd has stopped the fenced units because the lease had expired, once for
    /// each time.
    pub(crate) fn take_lease_expired(&self) -> bool {
        std::mem::take(&mut self.lock().lease_expired)
    }

    /// Whether this machine has claimed the unit, but systemd is stopping it because the lease was
    /// not renewed.
    pub(crate) fn is_stopped_by_timer(&self, name: &UnitName) -> bool {
        let state = self.lock();
        let elapsed = state.armed_until.is_some_and(|end| end <= Instant::now());
        elapsed && state.claimed.contains(name)
    }

    /// Whether systemd must reload its files before a fenced unit may start.
    pub(crate) fn needs_reload(&self) -> bool {
        !self.lock().files_loaded
    }

    /// systemd has reloaded its files.
    pub(crate) fn reloaded(&self) {
        self.lock().files_loaded = true;
    }

    fn files_changed(&self) {
        self.lock().files_loaded = false;
    }

    pub(crate) fn set_membership(&self, membership: Membership) {
        self.lock().membership = Some(membership);
    }

    pub(crate) fn membership(&self) -> Result<Membership, Failure> {
        let membership = self.lock().membership.clone();
        membership.ok_or_else(|| Failure::transient("this machine is not a member of the cluster"))
    }

    fn lock(&self) -> MutexGuard<'_, FenceState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
