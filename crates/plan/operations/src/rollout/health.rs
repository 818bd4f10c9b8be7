//! Judges whether a target is healthy with the version or the order that it got.

use std::collections::BTreeMap;
use std::time::Duration;

use model::requirements::UpdatePolicy;
use model::rollout::{MAX_SETTLE_TIME, RolloutFailure, TargetId, TargetUpdate};
use model::{Activity, Cluster, Order, Requirements, UpdateAction, Verb, format_time_span};
use unitfile::Hash;

use super::condition::{Condition, machine_of, state_of};

/// How long to wait for the agent's explanation of a failure, and for the next attempt of an
/// operation that failed.
const FAILURE_LIMIT: Duration = Duration::from_secs(5);

/// How long a target may be on no machine, or on a lost one, until the others stop waiting for it.
const ABSENCE_LIMIT: Duration = Duration::from_secs(10);

/// The result of a version on one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Health {
    /// It is not known yet.
    Unsettled,
    Healthy,
    Failed(RolloutFailure),
    /// For a while, the target has been unable to run for a reason that is not its version.
    Absent,
}

/// Remembers how long each target has been in its present condition.
///
/// A new leader starts counting again.
#[derive(Debug, Default)]
pub(crate) struct HealthMonitor {
    observations: BTreeMap<TargetId, Observation>,
    /// What was known about each updated target when it was healthy.
    updated: BTreeMap<TargetId, UpdatedTarget>,
    /// The earliest time at which a target changes its health although no record changes.
    pub(crate) check_at: Option<Duration>,
}

/// The version of a target, and its order if it has one.
type Attempt = (Hash, Option<Order>);

#[derive(Debug)]
struct Observation {
    attempt: Attempt,
    condition: Condition,
    since: Duration,
    /// Since when a machine has been working on the attempt.
    began: Duration,
}

#[derive(Debug)]
struct UpdatedTarget {
    since: Duration,
    restarts: u32,
    crash: String,
}

impl HealthMonitor {
    /// Forgets all targets but those that an unfinished rollout changes.
    pub(crate) fn retain(&mut self, is_needed: impl Fn(&TargetId) -> bool) {
        self.observations.retain(|target, _| is_needed(target));
        self.updated.retain(|target, _| is_needed(target));
        self.check_at = None;
    }

    /// Judges a target that got the version `target.current`.
    pub(crate) fn judge(
        &mut self,
        cluster: &Cluster,
        id: &TargetId,
        target: &TargetUpdate,
        settle_time: Duration,
        now: Duration,
    ) -> Health {
        self.judge_attempt(cluster, (id, target), None, settle_time, now)
    }

    /// Judges a target that got an order.
    pub(super) fn judge_order(
        &mut self,
        cluster: &Cluster,
        (id, target): (&TargetId, &TargetUpdate),
        order: Order,
        settle_time: Duration,
        now: Duration,
    ) -> Health {
        self.judge_attempt(cluster, (id, target), Some(order), settle_time, now)
    }

    fn judge_attempt(
        &mut self,
        cluster: &Cluster,
        (id, target): (&TargetId, &TargetUpdate),
        order: Option<Order>,
        settle_time: Duration,
        now: Duration,
    ) -> Health {
        self.updated.remove(id);
        let condition = Condition::of(cluster, id, target, order);
        let (since, began) = self.observe(id, (target.current, order), &condition, now);
        let failed = |reason| Health::Failed(failure(cluster, id, reason));
        let (since, limit, health) = match condition {
            Condition::Done => return Health::Healthy,
            Condition::Failed(_, reason) => return failed(reason),
            Condition::Postponed => return Health::Unsettled,
            Condition::Up(_) if settle_time.is_zero() => return Health::Healthy,
            Condition::Up(_) => {
                let to_fail = time_to_fail(cluster, id, target, order).unwrap_or_default();
                (since, settle_time.max(to_fail), Health::Healthy)
            }
            Condition::Failing(_, reason) => (since, FAILURE_LIMIT, failed(reason)),
            Condition::Absent(_) => (since, ABSENCE_LIMIT, Health::Absent),
            Condition::InProgress => match timeout(cluster, id, target.current) {
                Some(limit) => (began, limit, failed(timed_out(cluster, id, limit))),
                None => return Health::Unsettled,
            },
        };
        match since.checked_add(limit) {
            Some(ends_at) if ends_at <= now => return health,
            Some(ends_at) => {
                self.check_at = Some(self.check_at.map_or(ends_at, |it| it.min(ends_at)))
            }
            None => {}
        }
        Health::Unsettled
    }

    /// Returns the failure of a target that was healthy with its new version at first.
    pub(super) fn later_crash(
        &mut self,
        cluster: &Cluster,
        id: &TargetId,
        target: &TargetUpdate,
        now: Duration,
    ) -> Option<RolloutFailure> {
        let is_of_update = target.from != target.to && state_of(cluster, id)?.hash == target.to;
        self.new_crash(cluster, id, now).filter(|_| is_of_update)
    }

    /// Returns the crash or the failed health check of a target since it was healthy. A failure much later
    /// says little about the rollout.
    pub(super) fn new_crash(
        &mut self,
        cluster: &Cluster,
        id: &TargetId,
        now: Duration,
    ) -> Option<RolloutFailure> {
        let state = state_of(cluster, id)?;
        let known = self.updated.entry(id.clone()).or_insert(UpdatedTarget {
            since: now,
            restarts: state.restarts,
            crash: state.crash.clone(),
        });
        let is_new = (state.restarts, &state.crash) != (known.restarts, &known.crash);
        let is_early = now < known.since.saturating_add(MAX_SETTLE_TIME);
        let reason = match state.activity() {
            _ if is_new && !state.crash.is_empty() => state.crash.clone(),
            Activity::Unhealthy => state.explanation(),
            _ => return None,
        };
        is_early.then(|| failure(cluster, id, reason))
    }

    /// Returns since when the target has been in this condition, and since when a machine has been
    /// working on the attempt.
    fn observe(
        &mut self,
        id: &TargetId,
        attempt: Attempt,
        condition: &Condition,
        now: Duration,
    ) -> (Duration, Duration) {
        let previous = self.observations.get(id).filter(|it| it.attempt == attempt);
        let is_idle = |it: &Condition| matches!(it, Condition::Absent(_) | Condition::Postponed);
        let (since, began) = match previous {
            Some(it) if it.condition == *condition => return (it.since, it.began),
            Some(it) if !is_idle(&it.condition) => (now, it.began),
            _ => (now, now),
        };
        let observation = Observation {
            attempt,
            condition: condition.clone(),
            since,
            began,
        };
        self.observations.insert(id.clone(), observation);
        (since, began)
    }
}

fn failure(cluster: &Cluster, id: &TargetId, reason: String) -> RolloutFailure {
    RolloutFailure {
        unit: id.unit.clone(),
        machine: machine_of(cluster, id).cloned(),
        reason,
    }
}

/// How long the health check of a target may take to fail, if its verdict is older than the change: the
/// unit has kept running through a reload, or has got another check.
fn time_to_fail(
    cluster: &Cluster,
    id: &TargetId,
    target: &TargetUpdate,
    order: Option<Order>,
) -> Option<Duration> {
    let file = |version| Some(&*cluster.files.get(&version)?.file);
    let (old, new) = (file(target.from)?, file(target.current)?);
    let check_of = |file| Requirements::from_unit_file(&id.unit, file).health_check;
    let check = check_of(new)?;
    let is_older = match UpdateAction::between(old, new) {
        UpdateAction::Restart => false,
        UpdateAction::Reload => true,
        UpdateAction::Keep => {
            order.is_some_and(|it| it.verb == Verb::Reload)
                || check_of(old).is_some_and(|old| old != check)
        }
    };
    let each = check.interval.saturating_add(check.timeout);
    is_older.then(|| each.saturating_mul(check.failures).min(MAX_SETTLE_TIME))
}

/// `UpdateTimeoutSec=` of a version.
fn timeout(cluster: &Cluster, id: &TargetId, version: Hash) -> Option<Duration> {
    UpdatePolicy::from_unit_file(&id.unit, &cluster.files.get(&version)?.file).timeout
}

fn timed_out(cluster: &Cluster, id: &TargetId, limit: Duration) -> String {
    let state = match state_of(cluster, id) {
        None => "its machine reports no state".to_owned(),
        Some(state) if !state.problem.is_empty() => state.problem.clone(),
        Some(state) if !state.explanation().is_empty() => state.explanation(),
        Some(state) => format!("{} ({})", state.active, state.sub),
    };
    let limit = format_time_span(limit.as_secs());
    format!("not healthy after {limit} (UpdateTimeoutSec=): {state}")
}
