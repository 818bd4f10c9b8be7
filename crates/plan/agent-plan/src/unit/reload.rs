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
    /// The version and the order for which `ExecReload=` runs at present. It is kept apart from
    /// `Attempt::operation`, which blocks all other steps: a command that hangs must not hold up a
    /// stop.
    in_progress: Option<(Option<Hash>, Option<Order>)>,
    /// Whether a mark on the disk says that the unit has not read its new files. If fleetd restarts
    /// and finds the mark, it restarts the unit.
    pub(crate) is_marked: bool,
}

impl Unit {
    /// Returns what the unit needs to get another version.
    pub(crate) fn update_action(&self, next: &Version) -> UpdateAction {
        let stays_up = self.goal.intent.is_run() || !self.phase.is_launched();
        // restart an unhealthy unit: after a reload it would keep its verdict, and fail the version
        // that is to repair it
        let is_sound = self.is_active() && self.health.status() != HealthStatus::Unhealthy;
        match self.file.version() {
            // Restart if the file on the disk was edited, or the same version must be written
            // again. The processes may then have been started from any text.
            Some(present) if present.hash == next.hash || present.is_edited() => {
                UpdateAction::Restart
            }
            Some(present) if stays_up && is_sound && !self.origin.is_outdated => {
                UpdateAction::between(&present.file, &next.file)
            }
            _ => UpdateAction::Restart,
        }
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
        self.reload.in_progress = Some((self.file.present_hash(), order));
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
        let Some((version, order)) = self.reload.in_progress.take() else {
            return;
        };
        self.health.check_again();
        let failure = result.err().map(|error| format!("reload failed: {error}"));
        if let Some(order) = order {
            let failure = failure.as_deref().unwrap_or_default();
            self.orders.finish(order, failure);
        }
        // ignore the result if yet another version has come meanwhile
        if version == self.file.present_hash()
            && self.reload.read_version.take().is_some()
            && let Some(failure) = failure
        {
            self.launch.crash = Crash::Explained(failure);
        }
    }
}
