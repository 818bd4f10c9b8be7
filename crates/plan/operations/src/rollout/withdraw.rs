//! Returns the targets of a failed update to their previous version.
//!
//! A target's `from` is that version, and `current` is the version that it has been given so far.

use model::event::EventKind;
use model::rollout::TargetUpdate;
use model::{Phase, Progress, Readiness};

use super::step::Step;
use super::turn::{admit, readiness};
use crate::observe::Observer;
use crate::observe::condition::{has_machine, is_activated, is_launched};

impl Step<'_> {
    /// Gives the previous version back: first to the targets whose update is in progress, then to
    /// those that are not ready, and then to the rest.
    ///
    /// At most `max_updates` targets roll back at a time. A target whose update is in progress does
    /// not wait for that limit, but needs the consent of the disruption budget like the others.
    pub(super) fn restore_next_targets(&mut self, observer: &mut Observer<'_>) {
        let mut restoring = self.targets_in(Progress::RollingBack).len();
        let order = [
            Progress::InProgress,
            Progress::Pending,
            Progress::Waiting,
            Progress::Done,
        ];
        let mut targets =
            Vec::from_iter(order.into_iter().flat_map(|state| self.targets_in(state)));
        targets.sort_by_cached_key(|id| {
            let is_later = self.rollout.targets[id].state != Progress::InProgress;
            (is_later, readiness(self.cluster, id) == Readiness::Ready)
        });
        for id in targets {
            let TargetUpdate {
                from,
                current,
                state,
                ..
            } = self.rollout.targets[&id];
            // an activated target is started by another unit, such as its socket
            let may_run = || {
                has_machine(self.cluster, &id)
                    && (is_launched(self.cluster, &id) || is_activated(self.cluster, &id))
            };
            if current == from {
                // nothing to undo; a target that never had its turn does not count as rolled back
                if state != Progress::Waiting {
                    self.set_state(&id, Progress::RolledBack);
                }
            } else if !may_run() {
                // there is no restart to wait for
                self.set_version(&id, from, Progress::RolledBack);
            } else if state == Progress::InProgress || restoring < self.max_updates() {
                if admit(observer, &self.rollout, &id) {
                    restoring += 1;
                    self.set_version(&id, from, Progress::RollingBack);
                } else if state == Progress::InProgress {
                    // The disruption budget protects this target, so free its turn for a target
                    // that is down. As `Done`, it waits for its rollback with the updated targets.
                    self.set_state(&id, Progress::Done);
                }
            }
        }
    }

    pub(super) fn finish_if_restored(&mut self) {
        let is_done = |target: &TargetUpdate| {
            target.state == Progress::Superseded
                || (target.current == target.from && target.state != Progress::RollingBack)
        };
        if self.rollout.targets.values().all(is_done) {
            self.rollout.phase = Phase::Failed;
            let restored = self.count_units(Progress::RolledBack);
            self.report(EventKind::RolloutRestored, format!("{restored} restored"));
        }
    }
}
