//! Changes while a unit keeps running: a version that needs no restart, and `ExecReload=`.

use model::{ActiveState, HealthStatus, Order, UpdateAction, Verb};
use unitfile::Hash;

use super::Unit;
use super::launch::{Activation, Crash};
use crate::time::Time;
use crate::version::Version;

/// What the processes of a unit do when it gets a new version without a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InPlace {
    /// They read the new files with `ExecReload=`.
    Reload,
    /// They continue as they are.
    Keep,
}

/// How far the processes of a unit are behind its files.
#[derive(Debug, Default)]
pub(crate) struct Reload {
    /// Set while a batch replaces the version of the running unit.
    pub(crate) in_place: Option<InPlace>,
    /// The version that the processes have read, while the files of another one are in place.
    pub(crate) read_version: Option<Hash>,
    /// Kept apart from `Attempt::operation`, which blocks all other steps: a command that hangs
    /// must not hold up a stop.
    in_progress: Option<RunningReload>,
    /// Whether a mark on the disk says that the unit has not read its new files. If fleetd restarts
    /// and finds the mark, it restarts the unit.
    pub(crate) is_marked: bool,
}

/// A run of `ExecReload=`.
#[derive(Debug)]
struct RunningReload {
    /// The version that was in place when the run began.
    version: Option<Hash>,
    /// The order that the run carries out; none if it only reads new files.
    order: Option<Order>,
}

impl Unit {
    /// Returns what the unit needs to get another version.
    pub(crate) fn update_action(&self, next: &Version) -> UpdateAction {
        let Some(present) = self.file.version() else {
            return UpdateAction::Restart;
        };
        // If the file on the disk was edited, or the same version must be written again, the
        // processes may have been started from any text.
        let may_run_other_text =
            self.origin.is_outdated || present.is_edited() || present.hash == next.hash;
        let will_be_stopped = self.phase.is_launched() && !self.goal.intent.is_run();
        // restart an unhealthy unit: after a reload it would keep its verdict, and fail the version
        // that is to repair it
        let is_sound = self.is_active() && self.health.status() != HealthStatus::Unhealthy;
        if may_run_other_text || will_be_stopped || !is_sound {
            return UpdateAction::Restart;
        }
        UpdateAction::between(&present.file, &next.file)
    }

    /// Whether `ExecReload=` is due, for new files or for an order.
    pub(crate) fn needs_reload(&self) -> bool {
        let is_due = self.reload.read_version.is_some() || self.orders.ask_for(Verb::Reload);
        is_due && self.reload.in_progress.is_none() && self.is_active()
    }

    /// Whether the unit is active, and neither its start nor its stop is in progress.
    fn is_active(&self) -> bool {
        self.seen.state() == Some(ActiveState::Active)
            && !self.seen.is_starting()
            && !self.phase.is_stopping()
    }

    pub(crate) fn begin_reload(&mut self, now: Time) {
        let order = self
            .orders
            .open()
            .filter(|order| order.verb == Verb::Reload);
        let version = self.file.present_hash();
        self.reload.in_progress = Some(RunningReload { version, order });
        self.watch_running(now);
    }

    /// Watches a unit that keeps running as if it had started now.
    pub(crate) fn watch_running(&mut self, now: Time) {
        self.launch.watch_again(now);
        if !self.phase.is_launched() {
            self.launch.activation = Activation::ActiveAt(now.unix);
        }
    }

    pub(crate) fn end_reload(&mut self, result: Result<(), String>) {
        let Some(RunningReload { version, order }) = self.reload.in_progress.take() else {
            return;
        };
        self.health.check_again();
        let failure = result.err().map(|error| format!("reload failed: {error}"));
        if let Some(order) = order {
            let failure = failure.as_deref().unwrap_or_default();
            self.orders.finish(order, failure);
        }
        // if v3 has arrived during the reload for v2, `read_version` stays, and another reload
        // follows
        if version != self.file.present_hash() {
            return;
        }
        let was_for_update = self.reload.read_version.is_some();
        self.reload.read_version = None;
        // the failure of an update counts as a crash; that of a mere order does not
        if was_for_update && let Some(failure) = failure {
            self.launch.crash = Crash::Explained(failure);
        }
    }
}
