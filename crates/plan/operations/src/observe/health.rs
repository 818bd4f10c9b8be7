//! Judges whether a target is healthy with the version or the order that it got.
//!
//! A *target* is a unit, or a global unit on one machine. Its [`Condition`] is how it is doing at
//! this moment. Most conditions become a verdict only after they have lasted for a time: a running
//! target is healthy after the settle time, and a starting one has failed after `UpdateTimeoutSec=`.
//!
//! An *order* is a request to restart or reload a unit once, without changing its version.

use std::time::Duration;

use diagnosis::Reach;
use model::requirements::UpdatePolicy;
use model::rollout::{MAX_SETTLE_TIME, TargetId, TargetUpdate};
use model::{Cluster, MachineId, Order, Requirements, Unit, UpdateAction, Verb, format_time_span};
use unitfile::Hash;

use super::condition::{Condition, failure_of, is_site, is_unwatched, state_of};
use super::{Observer, Verdict};

/// How long to wait for the agent's explanation of a failure, and for the next attempt of an
/// operation that failed.
const FAILURE_LIMIT: Duration = Duration::from_secs(5);

/// How long a target may be on no machine, or on a lost one, until the others stop waiting for it.
const ABSENCE_LIMIT: Duration = Duration::from_secs(10);

/// How long to wait for the first result of the fronts, and for the next after a failure.
const REACH_LIMIT: Duration = Duration::from_secs(10);

impl Observer<'_> {
    /// Judges a target that got the version `target.current`, or an order.
    pub(crate) fn judge_target(
        &mut self,
        id: &TargetId,
        target: &TargetUpdate,
        order: Option<Order>,
        settle_time: Duration,
    ) -> Verdict {
        let cluster = self.cluster;
        let mut condition = Condition::of(cluster, id, target, order);
        let (mut settle_time, mut failure_limit) = (settle_time, FAILURE_LIMIT);
        // A running unit with a domain counts as failing if the fronts should reach it and do not.
        if let (Condition::Up(machine), None) = (condition.clone(), order) {
            match self.required_reach(id, &machine, target) {
                None | Some(Reach::Reached) => {}
                Some(Reach::Pending) => settle_time = settle_time.max(REACH_LIMIT),
                Some(Reach::MayBeStarting(reason)) => {
                    condition = Condition::Failing(machine, reason);
                    failure_limit = cluster
                        .files
                        .get(&target.current)
                        .map_or(REACH_LIMIT, |it| {
                            UpdatePolicy::time_to_listen(&id.unit, &it.file)
                        });
                }
                Some(Reach::Unreached(reason)) => {
                    (condition, failure_limit) = (Condition::Failing(machine, reason), REACH_LIMIT);
                }
            }
        }
        // A state that no agent updates proves nothing by lasting, so its timers begin again later.
        let is_judged_by_time = match condition {
            Condition::Up(_) => !settle_time.is_zero(),
            Condition::InProgress | Condition::Failing(..) => true,
            _ => false,
        };
        if is_judged_by_time && is_unwatched(cluster, id) {
            condition = Condition::Postponed;
        }
        let timers = &mut self.memory.attempts;
        let attempt = (id.clone(), target.current, order.map(|order| order.serial));
        // The keys of two timers. One measures the whole attempt, across crashes and restarts. The
        // other measures how long the present condition has lasted.
        let attempt_timer = (attempt.clone(), None);
        let condition_timer = (attempt, Some(condition.clone()));
        if !matches!(condition, Condition::Absent(_) | Condition::Postponed) {
            timers.run(attempt_timer.clone());
        }
        let failed = |reason| Verdict::Failed(failure_of(cluster, id, reason));
        // `verdict` applies once `timer` has run for `limit`.
        let (timer, limit, verdict) = match condition {
            Condition::Done => return Verdict::Healthy,
            Condition::Failed(_, reason) => return failed(reason),
            Condition::Postponed => return Verdict::Unsettled,
            Condition::Up(_) if settle_time.is_zero() => return Verdict::Healthy,
            Condition::Up(_) => {
                let to_fail = time_to_fail(cluster, id, target, order).unwrap_or_default();
                (condition_timer, settle_time.max(to_fail), Verdict::Healthy)
            }
            Condition::Failing(_, reason) => (condition_timer, failure_limit, failed(reason)),
            Condition::Absent(_) => {
                let failure = failure_of(cluster, id, "its machine is lost".to_owned());
                (condition_timer, ABSENCE_LIMIT, Verdict::Pending(failure))
            }
            Condition::InProgress => match timeout(cluster, id, target.current) {
                Some(limit) => (attempt_timer, limit, failed(timed_out(cluster, id, limit))),
                None => return Verdict::Unsettled,
            },
        };
        if timers.has_reached(timer, limit) {
            verdict
        } else {
            Verdict::Unsettled
        }
    }

    /// Returns whether the fronts reach a target, or `None` if that is not required. It is required
    /// if they reached what the target replaces: its previous version, or another unit with its
    /// domain.
    fn required_reach(
        &self,
        id: &TargetId,
        machine: &MachineId,
        target: &TargetUpdate,
    ) -> Option<Reach> {
        if target.current != target.to || !is_site(self.cluster, id) {
            return None;
        }
        let backends = self.backends();
        let reach = backends.reach(&id.unit, machine)?;
        let domains = &self
            .cluster
            .units
            .get(&id.unit)?
            .requirements
            .as_ref()?
            .domains;
        let earlier = self
            .memory
            .served_before
            .iter()
            .map(|(domain, version)| (domain, *version));
        let replaces_another = backends
            .served()
            .chain(earlier)
            .any(|(domain, version)| version != target.current && domains.contains(domain));
        (target.was_reached || replaces_another).then(|| reach.clone())
    }

    /// Remembers which domains of a unit are served, before it stops to make room for a renamed unit.
    pub(crate) fn note_served_domains(&mut self, unit: &Unit) {
        let Some(options) = unit
            .requirements
            .as_ref()
            .filter(|it| !it.domains.is_empty())
        else {
            return;
        };
        let served = self.backends().served();
        let own = served
            .filter(|(domain, version)| *version == unit.hash && options.domains.contains(domain));
        let own = Vec::from_iter(own.map(|(domain, version)| (domain.clone(), version)));
        self.memory.served_before.extend(own);
    }
}

/// How long the health check needs to notice that a change has broken a target which kept running.
///
/// After a reload, or with another check, the unit is still ready from before. With an interval of
/// 10 s, a timeout of 2 s and 3 failures, that proves nothing for 36 s. `None` after any other change.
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
    let is_readiness_stale = match UpdateAction::between(old, new) {
        UpdateAction::Restart => false,
        UpdateAction::Reload => true,
        UpdateAction::Keep => {
            order.is_some_and(|order| order.verb == Verb::Reload)
                || check_of(old).is_some_and(|old| old != check)
        }
    };
    let each = check.interval.saturating_add(check.timeout);
    is_readiness_stale.then(|| each.saturating_mul(check.failures).min(MAX_SETTLE_TIME))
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
