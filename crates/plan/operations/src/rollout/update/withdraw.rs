//! Returns the targets of a failed update to their previous version.

use model::Readiness;
use model::event::{Event, EventKind};
use model::rollout::{RolloutFailure, RolloutPhase, TargetState, TargetUpdate};

use super::Update;
use crate::rollout::condition::{has_machine, is_activated, is_launched};
use crate::rollout::turn::{Turns, readiness};

impl Update<'_> {
    /// Withdraws the new version together with that of a tied service, which has failed.
    pub(in crate::rollout) fn withdraw_with(&mut self, failure: &RolloutFailure) {
        let (unit, reason) = (&failure.unit, &failure.reason);
        let reason = format!("{unit}: {reason}; the previous version is restored");
        self.report(EventKind::RolloutFailed, reason);
        self.rollout.failure = Some(failure.clone());
        self.rollout.phase = RolloutPhase::Restoring;
    }

    pub(super) fn withdraw(&mut self, failure: RolloutFailure) {
        let event = Event::new(EventKind::RolloutFailed)
            .for_unit(&failure.unit)
            .with_reason(format!(
                "{}; the previous version is restored",
                failure.reason
            ));
        self.events.push(Event {
            machine: failure.machine.clone(),
            ..event
        });
        self.rollout.failure = Some(failure);
        self.rollout.phase = RolloutPhase::Restoring;
    }

    /// Gives the previous version back: first to the targets that got the new one last, then to those
    /// that are not ready.
    pub(super) fn restore_next_targets(&mut self, turns: &mut Turns) {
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
                if turns.admit(self.cluster, &self.rollout, &id) {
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
