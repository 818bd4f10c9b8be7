//! Fenced units (`Fence=yes`) on this machine. [`model::fence`] describes the protocol.
//!
//! A fenced unit runs only while this machine has *claimed* it in etcd and its lease is valid. Each
//! renewal of the lease re-arms a timer in systemd, which stops the fenced units if fleetd does not
//! renew the lease in time.

mod claims;
pub(crate) mod guard;
mod lease;

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use systemd::Systemd;
use tokio::time::Instant;
use unitfile::UnitName;

use crate::claims::Claims;
use crate::unit_files::UnitFiles;

/// The state of this machine's lease timer.
#[derive(Debug)]
pub(crate) struct Fence {
    claims: Arc<Claims>,
    systemd: Arc<dyn Systemd>,
    files: Arc<UnitFiles>,
    state: Mutex<FenceState>,
    /// Held during each change of claims or of the timer, so that these changes follow each other.
    change: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct FenceState {
    /// When systemd stops the fenced units; none if the timer was not armed yet.
    armed_until: Option<Instant>,
    /// The lease has expired, and the reconciler has not handled that yet.
    lease_expired: bool,
    /// systemd has loaded the current drop-ins and lease units.
    files_loaded: bool,
    /// The modification time of the lease units' directory when they were last written.
    lease_units_checked: Option<SystemTime>,
}

impl Fence {
    pub(crate) fn new(
        claims: Arc<Claims>,
        systemd: Arc<dyn Systemd>,
        files: Arc<UnitFiles>,
    ) -> Self {
        let state = FenceState {
            // an earlier agent may not have restarted the fenced units
            lease_expired: files.is_marked_lease_expired(),
            ..FenceState::default()
        };
        Fence {
            claims,
            systemd,
            files,
            state: Mutex::new(state),
            change: tokio::sync::Mutex::default(),
        }
    }

    /// Returns whether systemd has stopped the fenced units because the lease had expired, once for
    /// each time.
    pub(crate) fn take_lease_expired(&self) -> bool {
        std::mem::take(&mut self.state.lock().lease_expired)
    }

    /// Whether this machine has claimed the unit, but systemd is stopping it because the lease was
    /// not renewed.
    pub(crate) fn is_stopped_by_timer(&self, name: &UnitName) -> bool {
        let armed_until = self.state.lock().armed_until;
        armed_until.is_some_and(|end| end <= Instant::now()) && self.claims.holds(name)
    }

    /// Whether systemd must reload its files before a fenced unit may start.
    pub(crate) fn needs_reload(&self) -> bool {
        !self.state.lock().files_loaded
    }

    /// systemd has reloaded its files.
    pub(crate) fn reloaded(&self) {
        self.state.lock().files_loaded = true;
    }

    fn files_changed(&self) {
        self.state.lock().files_loaded = false;
    }
}
