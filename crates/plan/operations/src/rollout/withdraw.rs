//! Returns the targets of a failed update to their previous version.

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
            if current == from {
                if state != Progress::Waiting {
                    self.set_state(&id, Progress::RolledBack);
                }
            } else if !(is_launched(self.cluster, &id) || is_activated(self.cluster, &id))
                || !has_machine(self.cluster, &id)
            {
                self.set_version(&id, from, Progress::RolledBack);
            } else if state == Progress::InProgress || restoring < self.max_updates() {
                if admit(observer, &self.rollout, &id) {
                    restoring += 1;
                    self.set_version(&id, from, Progress::RollingBack);
                } else if state == Progress::InProgress {
                    // the disruption budget protects this target, so free its turn for a target
                    // that is down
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
