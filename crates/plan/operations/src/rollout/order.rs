//! The restart or reload of one service: which targets get the order in the next step.

use model::activity::is_clean_exit;
use model::rollout::{RolloutFailure, RolloutStep, VersionChange};
use model::{Order, Phase, Progress, Readiness, Verb};

use super::crashes::Crashes;
use super::stand_in::{Cover, StandIns};
use super::step::{MAX_CHANGES, Step};
use super::turn::{admit, readiness};
use crate::observe::condition::{has_machine, is_launched, is_up};
use crate::observe::{Observer, Verdict};

/// Plans the next step of each unfinished rollout that has an order.
pub(super) fn plan_orders(
    observer: &mut Observer<'_>,
    crashes: &mut Crashes,
    stand_ins: &mut StandIns,
) -> Vec<RolloutStep> {
    let cluster = observer.cluster;
    let mut rollouts = Vec::from_iter(cluster.rollouts.iter().filter_map(|(service, rollout)| {
        let is_open = rollout.phase != Phase::Succeeded;
        Some((service, rollout, rollout.order.filter(|_| is_open)?))
    }));
    rollouts.sort_by_key(|(_, rollout, _)| (&rollout.id, rollout.turn));
    let mut steps = Vec::new();
    for request in rollouts.chunk_by(|(_, a, _), (_, b, _)| a.id == b.id) {
        // `fleetctl restart db web@` makes two rollouts with one ID, which run in turn. Only the
        // first unfinished rollout advances. If it has failed, all later ones fail with it.
        let failure = request
            .first()
            .and_then(|(_, rollout, _)| rollout.failure.as_ref());
        let due = if failure.is_some() { request.len() } else { 1 };
        for &(service, previous, order) in request.iter().take(due) {
            if !previous.is_active() {
                continue;
            }
            let mut step = Step::new(cluster, observer.now(), service, previous);
            match failure {
                Some(failure) => step.fail_with(failure),
                None => step.advance_order(order, observer, crashes, stand_ins),
            }
            steps.extend(step.into_step());
        }
    }
    steps
}

impl Step<'_> {
    fn advance_order(
        &mut self,
        order: Order,
        observer: &mut Observer<'_>,
        crashes: &mut Crashes,
        stand_ins: &mut StandIns,
    ) {
        self.begin();
        if let Some(failure) = self.judge_order(order, observer, crashes) {
            return self.fail(failure);
        }
        // a service that needs a stand-in waits until that is healthy
        if self.advance_cover(observer, stand_ins) != Cover::Missing {
            self.order_next_targets(order, observer);
        }
        let unfinished =
            self.count_units(Progress::Waiting) + self.count_units(Progress::InProgress);
        if unfinished == 0 && self.is_without_stand_in(observer) {
            self.succeed();
        }
    }

    /// Finds out which targets are healthy. Returns the first one that has failed.
    fn judge_order(
        &mut self,
        order: Order,
        observer: &mut Observer<'_>,
        crashes: &mut Crashes,
    ) -> Option<RolloutFailure> {
        let (cluster, now) = (self.cluster, self.now);
        let settle_time = self.rollout.settle_time;
        let mut failure = None;
        for (id, target) in &mut self.rollout.targets {
            let unit = cluster.units.get(&id.unit);
            let is_same_unit =
                unit.is_some_and(|unit| unit.hash == target.from && !unit.is_stand_in());
            let is_restart_of_stopped = order.verb == Verb::Restart && !is_launched(cluster, id);
            let is_superseded = !is_same_unit || is_restart_of_stopped;
            match target.state {
                Progress::Waiting | Progress::InProgress if is_superseded => {
                    target.state = Progress::Superseded;
                }
                Progress::InProgress => {
                    match observer.judge_target(id, target, Some(order), settle_time) {
                        Verdict::Unsettled => {}
                        Verdict::Healthy => target.state = Progress::Done,
                        Verdict::Pending(_) => target.state = Progress::Pending,
                        Verdict::Failed(reason) => failure = failure.or(Some(reason)),
                    }
                }
                _ => {}
            }
            // a crash of web@1 fails the rollout even if web@2 has its turn by then
            if target.state == Progress::Done && !is_superseded {
                let crash = crashes.find(cluster, id, now);
                failure = failure.or(crash.filter(|crash| !is_clean_exit(&crash.reason)));
            }
        }
        failure
    }

    /// Gives the order to as many targets as may be changed at a time, first to those that are not
    /// ready.
    ///
    /// A target on a lost machine gets none: after a mass failure, all would restart at the same time.
    fn order_next_targets(&mut self, order: Order, observer: &mut Observer<'_>) {
        let (cluster, busy) = (self.cluster, self.count_units(Progress::InProgress));
        let mut free = self.max_updates().saturating_sub(busy).min(MAX_CHANGES);
        let targets = self.rollout.targets.iter();
        let waiting = targets.filter(|(_, target)| target.state == Progress::Waiting);
        let mut waiting = Vec::from_iter(waiting.map(|(id, target)| (id.clone(), target.from)));
        waiting.sort_by_cached_key(|(id, _)| readiness(cluster, id) == Readiness::Ready);
        for (id, from) in waiting {
            if free == 0 {
                break;
            }
            let state = if !has_machine(cluster, &id) {
                Progress::Pending
            } else if order.verb == Verb::Reload && !is_up(cluster, &id) {
                Progress::Superseded
            } else if admit(observer, &self.rollout, &id) {
                free -= 1;
                // the machine of a global unit gets the order from the rollout's record
                if id.machine.is_none() {
                    let change = VersionChange::Order { from, order };
                    self.versions.insert(id.unit.clone(), change);
                }
                Progress::InProgress
            } else {
                // the disruption budget keeps this target waiting
                continue;
            };
            self.set_state(&id, state);
        }
    }
}
