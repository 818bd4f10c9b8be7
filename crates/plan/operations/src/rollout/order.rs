//! The restart or reload of one service: which targets get the order in the next step.

use std::collections::BTreeMap;

use model::activity::CLEAN_EXIT;
use model::event::{Event, EventKind};
use model::rollout::{RolloutFailure, RolloutPhase, RolloutStep, TargetState, VersionChange};
use model::{Cluster, Order, Readiness, Rollout, Verb};
use unitfile::UnitName;

use super::condition::{has_machine, is_launched, is_up};
use super::health::{Health, HealthMonitor};
use super::turn::{Turns, readiness};
use super::update::MAX_CHANGES;
use scheduler::PlanContext;

/// Plans the next step of each unfinished rollout that has an order.
pub(super) fn plan_orders(
    cluster: &Cluster,
    context: &PlanContext,
    monitor: &mut HealthMonitor,
    turns: &mut Turns,
) -> Vec<RolloutStep> {
    let mut rollouts = Vec::from_iter(cluster.rollouts.iter().filter_map(|(service, rollout)| {
        let is_open = rollout.phase != RolloutPhase::Succeeded;
        Some((service, rollout, rollout.order.filter(|_| is_open)?))
    }));
    rollouts.sort_by_key(|(_, rollout, _)| (&rollout.id, rollout.turn));
    let mut steps = Vec::new();
    for request in rollouts.chunk_by(|(_, a, _), (_, b, _)| a.id == b.id) {
        // the others wait for the first one that has not succeeded, and end when it has failed
        let failure = request.first().and_then(|(_, it, _)| it.failure.as_ref());
        let due = request.iter().take(failure.map_or(1, |_| usize::MAX));
        for &(service, previous, order) in due.filter(|(_, it, _)| it.is_active()) {
            let mut step = OrderStep {
                cluster,
                service,
                order,
                rollout: previous.clone(),
                versions: BTreeMap::new(),
                events: Vec::new(),
            };
            match failure {
                Some(failure) => step.cancel(failure),
                None => step.advance(context, monitor, turns),
            }
            steps.extend((step.rollout != *previous).then(|| RolloutStep {
                service: service.clone(),
                revision: previous.revision,
                rollout: Some(step.rollout),
                versions: step.versions,
                events: step.events,
            }));
        }
    }
    steps
}

/// One step in the making.
struct OrderStep<'a> {
    cluster: &'a Cluster,
    service: &'a UnitName,
    order: Order,
    rollout: Rollout,
    versions: BTreeMap<UnitName, VersionChange>,
    events: Vec<Event>,
}

impl OrderStep<'_> {
    fn advance(&mut self, context: &PlanContext, monitor: &mut HealthMonitor, turns: &mut Turns) {
        if self.rollout.phase == RolloutPhase::Requested {
            self.rollout.phase = RolloutPhase::Running;
            let reason = match (self.order.verb, &*self.rollout.author) {
                (verb, "") => verb.to_string(),
                (verb, author) => format!("{verb} requested by {author}"),
            };
            self.report(EventKind::RolloutStarted, reason);
        }
        if let Some(failure) = self.judge_targets(context, monitor) {
            return self.fail(failure);
        }
        self.order_next_targets(turns);
        if self.count(TargetState::Waiting) + self.count(TargetState::Updating) == 0 {
            self.rollout.phase = RolloutPhase::Succeeded;
            let (done, participle) = (self.count(TargetState::Updated), self.participle());
            let reason = match self.count(TargetState::Pending) {
                0 => format!("{done} {participle}"),
                pending => format!("{done} {participle}, {pending} pending"),
            };
            self.report(EventKind::RolloutFinished, reason);
        }
    }

    /// Finds out which targets are healthy. Returns the first one that has failed.
    fn judge_targets(
        &mut self,
        context: &PlanContext,
        monitor: &mut HealthMonitor,
    ) -> Option<RolloutFailure> {
        let (cluster, order, now) = (self.cluster, self.order, context.now);
        let settle_time = self.rollout.settle_time;
        let mut failure = None;
        for (id, target) in &mut self.rollout.targets {
            let unit = cluster.units.get(&id.unit);
            let is_changed = unit.is_none_or(|unit| unit.hash != target.from)
                || (order.verb == Verb::Restart && !is_launched(cluster, id));
            match target.state {
                TargetState::Waiting | TargetState::Updating if is_changed => {
                    target.state = TargetState::Skipped;
                }
                TargetState::Updating => {
                    match monitor.judge_order(cluster, (id, target), order, settle_time, now) {
                        Health::Unsettled => {}
                        Health::Healthy => target.state = TargetState::Updated,
                        Health::Absent => target.state = TargetState::Pending,
                        Health::Failed(reason) => failure = failure.or(Some(reason)),
                    }
                }
                _ => {}
            }
            if target.state == TargetState::Updated && !is_changed {
                let crash = monitor.new_crash(cluster, id, now);
                failure = failure.or(crash.filter(|it| it.reason != CLEAN_EXIT));
            }
        }
        failure
    }

    /// Gives the order to as many targets as may be changed at a time, first to those that lose nothing.
    ///
    /// A target on a lost machine gets none: after a mass failure, all would restart at the same time.
    fn order_next_targets(&mut self, turns: &mut Turns) {
        let (cluster, order) = (self.cluster, self.order);
        let limit = usize::try_from(self.rollout.parallelism).unwrap_or(usize::MAX);
        let free = limit.saturating_sub(self.count(TargetState::Updating));
        let mut free = free.min(MAX_CHANGES);
        let targets = self.rollout.targets.iter();
        let waiting = targets.filter(|(_, target)| target.state == TargetState::Waiting);
        let mut waiting = Vec::from_iter(waiting.map(|(id, target)| (id.clone(), target.from)));
        waiting.sort_by_cached_key(|(id, _)| readiness(cluster, id) == Readiness::Ready);
        for (id, from) in waiting {
            let state = if free == 0 {
                break;
            } else if !has_machine(cluster, &id) {
                TargetState::Pending
            } else if order.verb == Verb::Reload && !is_up(cluster, &id) {
                TargetState::Skipped
            } else if turns.admit(cluster, &self.rollout, &id) {
                free -= 1;
                // the machine of a global unit gets the order from the rollout's record
                if id.machine.is_none() {
                    let change = VersionChange::Order { from, order };
                    self.versions.insert(id.unit.clone(), change);
                }
                TargetState::Updating
            } else {
                continue;
            };
            self.rollout
                .targets
                .entry(id)
                .and_modify(|it| it.state = state);
        }
    }

    fn fail(&mut self, failure: RolloutFailure) {
        let (reason, participle) = (&failure.reason, self.participle());
        let event = Event::new(EventKind::RolloutFailed)
            .for_unit(&failure.unit)
            .with_reason(format!("{reason}; no further unit is {participle}"));
        let machine = failure.machine.clone();
        self.events.push(Event { machine, ..event });
        (self.rollout.phase, self.rollout.failure) = (RolloutPhase::Failed, Some(failure));
    }

    /// Ends a rollout that comes after one that has failed.
    fn cancel(&mut self, failure: &RolloutFailure) {
        let reason = format!("not {}: {} has failed", self.participle(), failure.unit);
        self.report(EventKind::RolloutFailed, reason);
        (self.rollout.phase, self.rollout.failure) = (RolloutPhase::Failed, Some(failure.clone()));
    }

    fn report(&mut self, kind: EventKind, reason: String) {
        let event = Event::new(kind).for_unit(self.service);
        self.events.push(event.with_reason(reason));
    }

    fn participle(&self) -> &'static str {
        self.order.verb.participle()
    }

    fn count(&self, state: TargetState) -> usize {
        let targets = self.rollout.targets.values();
        targets.filter(|target| target.state == state).count()
    }
}
