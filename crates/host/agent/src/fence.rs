//! Binds fenced units (`Fence=yes`) and replicated volumes to the machine's lease. [`model::fence`]
//! describes the protocol.
//!
//! fleetd only grants these resources, and tells the [`fence_guard`] when the lease ends. The guard takes them
//! away, so that works whatever becomes of fleetd.
//!
//! | file | content |
//! |---|---|
//! | `claims` | acquires and releases the claims of fenced units |
//! | `lease` | publishes the end of the lease, and keeps the guard running |
//! | `pauses` | decides whether paused units continue |
//! | `volumes` | what the keeper of a volume asks for |
//! | `commands` | ends the commands of `fleetctl exec` before their unit or volume leaves |
//!
//! A unit is granted by a file with its fencing *token*, without which systemd cannot start it. A
//! *revoked* resource is one that the guard must end, and has not finished ending.

mod claims;
mod commands;
mod lease;
mod pauses;
mod volumes;

use std::collections::BTreeSet;
use std::sync::Arc;

use fence_guard::{GuardFiles, Resource};
use parking_lot::Mutex;
use records::Membership;
use systemd::Systemd;
use tokio::sync::watch;
use tokio::task::JoinSet;
use unitfile::UnitName;

use self::commands::Commands;
use crate::claims::Claims;
use crate::unit_files::UnitFiles;

/// fleetd's side of the guard.
#[derive(Debug)]
pub struct Fence {
    claims: Arc<Claims>,
    systemd: Arc<dyn Systemd>,
    files: Arc<UnitFiles>,
    guard: GuardFiles,
    pub(crate) commands: Commands,
    state: Mutex<FenceState>,
    /// What the guard has paused, as last seen.
    paused: watch::Sender<BTreeSet<Resource>>,
    /// Held during each change of claims, so that these changes follow each other.
    change: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct FenceState {
    /// The resources that are granted or being revoked. Without any, the guard needs no lease.
    resources: BTreeSet<Resource>,
    /// The resources whose grants have ended, until the planner is told. A resource may be granted
    /// again before that.
    ended: BTreeSet<Resource>,
    /// The machine has given its lease up.
    has_left: bool,
    /// systemd has loaded the current drop-ins.
    files_loaded: bool,
    /// The unit file of the guard has changed, and the guard has not been restarted.
    is_guard_outdated: bool,
    /// The tasks that publish the lease, keep the guard running and end pauses. They outlast the agent's run,
    /// because a machine that is leaving still needs its lease.
    tasks: JoinSet<()>,
}

impl Fence {
    pub(crate) fn new(
        claims: Arc<Claims>,
        systemd: Arc<dyn Systemd>,
        files: Arc<UnitFiles>,
    ) -> Arc<Self> {
        let guard = files.guard_files();
        let state = FenceState {
            resources: guard.resources(),
            ..FenceState::default()
        };
        Arc::new(Fence {
            claims,
            systemd,
            files,
            guard,
            commands: Commands::default(),
            state: Mutex::new(state),
            paused: watch::Sender::default(),
            change: tokio::sync::Mutex::default(),
        })
    }

    /// Follows the lease for as long as the fence exists. The task for the renewals waits for nothing
    /// else, so a slow systemd or disk stops no unit.
    pub(crate) fn follow_lease(self: &Arc<Self>, memberships: watch::Receiver<Membership>) {
        let mut tasks = JoinSet::new();
        tasks.spawn(lease::publish_renewals(Arc::downgrade(self), memberships));
        tasks.spawn(lease::keep_guard_running(Arc::downgrade(self)));
        tasks.spawn(pauses::follow_pauses(Arc::downgrade(self)));
        self.state.lock().tasks = tasks;
    }

    /// Returns the files through which a process instructs the guard.
    pub fn guard_files(&self) -> &GuardFiles {
        &self.guard
    }

    /// Returns the resources whose grants have ended since the previous call.
    pub(crate) fn take_ended(&self) -> BTreeSet<Resource> {
        std::mem::take(&mut self.state.lock().ended)
    }

    /// Whether the guard is stopping a fenced unit, or the unit is down and cannot start.
    pub(crate) fn is_barred(&self, name: &UnitName, may_be_up: bool) -> bool {
        if self.guard.is_revoked(&Resource::Unit(name.clone())) {
            return true;
        }
        !may_be_up && !self.files.has_token(name)
    }

    /// Whether a unit that is down was stopped by the guard, because the lease was not renewed. The
    /// machine then still has the claim, but the unit is revoked or has lost its token.
    pub(crate) fn is_stopped_by_guard(&self, name: &UnitName) -> bool {
        self.claims.holds(name) && self.is_barred(name, false)
    }

    /// Whether systemd must reload its files before a fenced unit may start.
    pub(crate) fn needs_reload(&self) -> bool {
        !self.state.lock().files_loaded
    }

    /// Notes that systemd has reloaded its files.
    pub(crate) fn reloaded(&self) {
        self.state.lock().files_loaded = true;
    }

    fn files_changed(&self) {
        self.state.lock().files_loaded = false;
    }
}
