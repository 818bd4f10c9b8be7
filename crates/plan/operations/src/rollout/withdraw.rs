//! Returns the targets of a failed update to their previous version.

use model::Readiness;
use model::event::EventKind;
use model::rollout::{RolloutPhase, TargetState, TargetUpdate};

use super::step::Step;
use super::turn::{admit, readiness};
use crate::observe::Observer;
use crate::observe::condition::{has_machine, is_activated, is_launched};

impl Step<'_> {
    /// Gives the previous version back: first to the targets that got the new one last, then to those
    /// that are not ready.
    pub(super) fn restore_next_targets(&mut self, observer: &mut Observer<'_>) {
        let mut restoring = self.targets_in(TargetState::Restoring).len();
        let order = [
            TargetState::Updating,
            TargetState::Pending,
            TargetState::Waiting,
            TargetState::Updated,
        ];
        let mut targets = Vec::from_iter(order.into_iter().flat_map(|it| self.targets_in(it)));
        targets.sort_by_cached_key(|id| {
            let is_later = self.rollout.targets[id].state != TargetState::Updating;
            (is_later, readiness(self.cluster, id) == Readiness::Ready)
        });
        for id in targets {
            let TargetUpdate {
                from,
                current,
                state,
                ..
            } = self.rollout.targets[&id];
            if current == from {
                if state != TargetState::Waiting {
                    self.set_state(&id, TargetState::Restored);
                }
            } else if !(is_launched(self.cluster, &id) || is_activated(self.cluster, &id))
                || !has_machine(self.cluster, &id)
            {
                self.set_version(&id, from, TargetState::Restored);
            } else if state == TargetState::Updating || restoring < self.max_updates() {
                if admit(observer, &self.rollout, &id) {
                    restoring += 1;
                    self.set_version(&id, from, TargetState::Restoring);
                } else if state == TargetState::Updating {
                    // it serves, and leaves its turn to a target that does not
                    self.set_state(&id, TargetState::Updated);
                }
            }
        }
    }

    pub(super) fn finish_if_restored(&mut self) {
        let is_done = |target: &TargetUpdate| {
            target.state == TargetState::Skipped
                || (target.current == target.from && target.state != TargetState::Restoring)
        };
        if self.rollout.targets.values().all(is_done) {
            self.rollout.phase = RolloutPhase::Failed;
            let restored = self.count_units(TargetState::Restored);
            self.report(EventKind::RolloutRestored, format!("{restored} restored"));
        }
    }
}
