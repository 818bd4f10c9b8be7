//! Notices the crash of a service that its socket or path unit starts, soon after a new version.
//!
//! fleetd does not start such a service, so no start tells the outcome. While a client waits, systemd
//! also starts it again at once, and the status may never show the failure: only the time of its
//! state does.

use model::ActiveState;
use model::activity::is_clean_exit;

use super::Unit;
use super::launch::{Activation, Crash};
use crate::time::Time;

impl Unit {
    /// Begins to watch a service whose restart with a new version is queued.
    pub(crate) fn watch_activation(&mut self, now: Time) {
        self.launch.watch_again(now);
        self.launch.activation = Activation::Awaited;
        self.seen.predates_start = true;
    }

    /// Takes the latest status of the unit.
    pub(crate) fn follow_activation(&mut self, now: Time) {
        let launch = &mut self.launch;
        if launch.activation == Activation::Unwatched
            || launch.crash != Crash::None
            || !launch.is_recent(now.monotonic)
            || self.attempt.is_changing()
            || self.phase.is_stopping()
        {
            return;
        }
        let (Some(state), has_start_job) = (self.seen.state(), self.seen.is_starting()) else {
            return;
        };
        let has_crashed = match (state, launch.activation) {
            (ActiveState::Inactive, _) => {
                launch.activation = Activation::Awaited;
                false
            }
            (ActiveState::Failed | ActiveState::Restarting, Activation::ActiveAt(_)) => true,
            // a state that began after the service was seen active shows a restart in between
            (ActiveState::Active | ActiveState::Activating, Activation::ActiveAt(time)) => {
                self.seen.since > Some(time)
            }
            // ignore failures while the start is queued: the previous version may fail while it
            // stops
            _ if has_start_job => false,
            (ActiveState::Failed | ActiveState::Restarting, _) => true,
            (ActiveState::Active, _) => {
                launch.activation = Activation::ActiveAt(now.unix);
                // A crash is looked up in the journal from `unix` on, so skip the earlier runs.
                // `monotonic` stays, because it limits how long the service is watched.
                launch.at = launch.at.map(|at| Time {
                    unix: now.unix,
                    ..at
                });
                false
            }
            (ActiveState::Activating | ActiveState::Deactivating, _) => false,
        };
        if has_crashed {
            launch.crash = Crash::Noticed;
        }
    }

    /// Takes the reason why the unit has ended. A service that is started on demand may exit.
    pub(crate) fn explain_crash(&mut self, reason: String) {
        let launch = &mut self.launch;
        if launch.activation != Activation::Unwatched && is_clean_exit(&reason) {
            (launch.crash, launch.activation) = (Crash::None, Activation::Awaited);
        } else {
            launch.crash = Crash::Explained(reason);
        }
    }

    /// Whether the service has ended, and it is not known yet whether it has crashed.
    pub(super) fn is_activation_in_doubt(&self) -> bool {
        self.launch.activation != Activation::Unwatched
            && matches!(self.launch.crash, Crash::Noticed | Crash::Searching)
    }
}
