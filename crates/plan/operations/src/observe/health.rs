//! Judges whether a target is healthy with the version or the order that it got.

use std::time::Duration;

use model::requirements::UpdatePolicy;
use model::rollout::{MAX_SETTLE_TIME, TargetId, TargetUpdate};
use model::{Cluster, Order, Requirements, UpdateAction, Verb, format_time_span};
use unitfile::Hash;

use super::condition::{Condition, failure_of, state_of};
use super::{Observer, Verdict};

/// How long to wait for the agent's explanation of a failure, and for the next attempt of an
/// operation that failed.
const FAILURE_LIMIT: Duration = Duration::from_secs(5);

/// How long a target may be on no machine, or on a lost one, until the others stop waiting for it.
const ABSENCE_LIMIT: Duration = Duration::from_secs(10);

impl Observer<'_> {
    /// Judges a target that got the version `target.current`, or an order.
    pub(crate) fn judge_target(
        &mut self,
        id: &TargetId,
        target: &TargetUpdate,
        order: Option<Order>,
        settle_time: Duration,
    ) -> Verdict {
        let (cluster, timers) = (self.cluster, &mut self.memory.attempts);
        let condition = Condition::of(cluster, id, target, order);
        let attempt = (id.clone(), target.current, order.map(|order| order.serial));
        let (whole, present) = ((attempt.clone(), None), (attempt, Some(condition.clone())));
        if !matches!(condition, Condition::Absent(_) | Condition::Postponed) {
            timers.run(whole.clone());
        }
        let failed = |reason| Verdict::Failed(failure_of(cluster, id, reason));
        let (timer, limit, verdict) = match condition {
            Condition::Done => return Verdict::Healthy,
            Condition::Failed(_, reason) => return failed(reason),
            Condition::Postponed => return Verdict::Unsettled,
            Condition::Up(_) if settle_time.is_zero() => return Verdict::Healthy,
            Condition::Up(_) => {
                let to_fail = time_to_fail(cluster, id, target, order).unwrap_or_default();
                (present, settle_time.max(to_fail), Verdict::Healthy)
            }
            Condition::Failing(_, reason) => (present, FAILURE_LIMIT, failed(reason)),
            Condition::Absent(_) => {
                let failure = failure_of(cluster, id, "its machine is lost".to_owned());
                (present, ABSENCE_LIMIT, Verdict::Pending(failure))
            }
            Condition::InProgress => match timeout(cluster, id, target.current) {
                Some(limit) => (whole, limit, failed(timed_out(cluster, id, limit))),
                None => return Verdict::Unsettled,
            },
        };
        if timers.has_reached(timer, limit) {
            verdict
        } else {
            Verdict::Unsettled
        }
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
            order.is_some_and(|order| order.verb == Verb::Reload)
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
