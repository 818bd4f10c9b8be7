//! Waits until units have reached the state that a command asked for.
//!
//! The cluster records the outcome of a rollout, such as the update of a running unit, and
//! `rollout` follows that record. For other units, the crate `outcome` derives it from their
//! statuses.
//!
//! A unit that no machine can run fails the command after [`PENDING_LIMIT`], unless the command has
//! a time limit. Its desired state remains, so it starts as soon as a machine becomes eligible.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::v2::{PutResult, Rollout, UnitStatus};
use client::{Client, ClientError, UnitWatch, Watch};
use model::Order;
use outcome::{FailureCause, Goal, Machine, Reason, Success, TrackedUnit};
use tokio::time::Instant;

use super::failure::{self, Failure};
use super::follow::{Checks, Subject, follow};
use super::held::Held;
use super::rollout::FollowedRollouts;
use super::stalls::Stalls;
use super::{now, print_success, success_message, wait_limit};

/// How often time limits are checked. Statuses are handled as they arrive.
const TICK: Duration = Duration::from_millis(100);
/// How long a unit may be pending.
const PENDING_LIMIT: Duration = Duration::from_secs(5);

/// A wait for some units to reach the same goal.
pub(crate) struct Wait {
    goal: Goal,
    limit: Option<Duration>,
    /// When the time limit began. It begins again while the disruption budget delays a unit.
    limit_began: Instant,
    /// All units of the command.
    names: BTreeSet<String>,
    /// Units without an outcome.
    units: BTreeMap<String, TrackedUnit>,
    rollouts: FollowedRollouts,
    /// Finds out whether the disruption budget delays a unit.
    held: Held,
    /// Prints why units take long, when no unit has had an outcome for a while.
    stalls: Stalls,
    /// Failures that are collected to be printed together.
    unreported: Vec<Failure>,
    /// Names of the failed units whose failures have been reported.
    failed: Vec<String>,
    /// Whether nothing is printed for a unit that systemd skips.
    pub(crate) omits_skipped: bool,
}

impl Wait {
    /// Creates a wait of at most `attempts` times two seconds; without a limit if `attempts` is not
    /// positive. It includes the rollouts that the server has named in `results`.
    pub(crate) fn new(goal: Goal, attempts: i64, results: &[PutResult]) -> Self {
        Wait {
            goal,
            limit: wait_limit(attempts),
            limit_began: Instant::now(),
            names: BTreeSet::new(),
            units: BTreeMap::new(),
            rollouts: FollowedRollouts::new(goal, results),
            held: Held::default(),
            stalls: Stalls::new(),
            unreported: Vec::new(),
            failed: Vec::new(),
            omits_skipped: false,
        }
    }

    /// Adds a unit. `before` is its status before the request, `hash` that of the submitted unit
    /// file, if there was one. With a `settle_time`, a service must run that long without a crash.
    /// With `start_again`, the request starts a launched unit that is down.
    pub(crate) fn add(
        &mut self,
        before: &UnitStatus,
        hash: Option<String>,
        settle_time: Option<Duration>,
        start_again: bool,
    ) {
        let mut unit = TrackedUnit::new(self.goal, before, hash, now());
        if start_again {
            unit = unit.starting_again();
        }
        if self.goal == Goal::Started && before.name.ends_with(".service") {
            unit.settle_time = settle_time.unwrap_or_default();
        }
        self.track(before, unit);
    }

    /// Adds a unit that has got an order. `before` is its status before the request.
    pub(crate) fn add_ordered(&mut self, before: &UnitStatus, order: Order) {
        let unit = TrackedUnit::new(self.goal, before, None, now()).with_order(order);
        self.track(before, unit);
    }

    fn track(&mut self, before: &UnitStatus, unit: TrackedUnit) {
        self.held.add(self.goal, before);
        self.names.insert(before.name.clone());
        self.units.insert(before.name.clone(), unit);
    }

    /// Leaves it to the caller to report that the rollout of a unit has succeeded.
    pub(crate) fn omit_success_of(&mut self, name: &str) {
        self.rollouts.unreported.insert(name.to_owned());
    }

    /// Waits for all units and prints their outcomes: a success at once, failures when the others
    /// stall or at the end. Returns the names of the failed units.
    ///
    /// # Errors
    /// If the connection to the server is lost and cannot be restored.
    pub(crate) async fn run(
        mut self,
        client: &Client,
        watch: &mut UnitWatch,
    ) -> Result<Vec<String>, ClientError> {
        let limit = self.limit;
        let mut followed = FollowedUnits {
            rollout_watch: self.rollouts.watch(client).await?,
            unit_watch: watch,
            wait: &mut self,
            client,
        };
        let result = follow(&mut followed, limit).await;
        self.report_failures(client);
        self.failed.extend(self.rollouts.failed);
        result.map(|()| self.failed)
    }

    fn has_only_rollouts_left(&self) -> bool {
        self.units.is_empty() && !self.rollouts.have_ended()
    }

    /// `is_polled`: the server has only API v1, whose statuses arrive late and say less.
    fn update(&mut self, status: UnitStatus, is_polled: bool) {
        let name = status.name.clone();
        if let Some(unit) = self.units.get_mut(&name) {
            unit.update(status, now());
            self.check_outcome(&name, is_polled);
        }
    }

    /// Finds the outcomes that come with time: a unit has settled, or has been pending for too long.
    fn check_units(&mut self, is_polled: bool) {
        self.units.values_mut().for_each(|unit| unit.advance(now()));
        let names: Vec<String> = self.units.keys().cloned().collect();
        for name in &names {
            self.check_outcome(name, is_polled);
        }
        for name in &names {
            if let Some(unit) = self.units.get(name)
                && self.limit.is_none()
                && unit.pending_time() >= Some(PENDING_LIMIT)
            {
                self.fail(name, FailureCause::Pending(unit.reason().clone()));
            }
        }
    }

    fn check_outcome(&mut self, name: &str, is_polled: bool) {
        let Some(unit) = self.units.get(name) else {
            return;
        };
        match unit.outcome(is_polled) {
            Some(Ok(())) => {
                let is_omitted = self.omits_skipped && Success::of(&unit.status).is_skipped();
                if !is_omitted {
                    let verb = unit.order.map(|order| order.verb);
                    let place = Machine::of(&unit.status);
                    let message = success_message(&unit.status);
                    print_success(verb, name, place.as_ref().map(super::name), &message);
                }
                self.stalls.record_outcome();
                self.units.remove(name);
            }
            // Keep waiting. In `start web db`, web may fail only because db is not there yet.
            Some(Err(FailureCause::Failed(problem)))
                if unit.may_recover() && self.blames_other_unit(name, &problem) => {}
            Some(Err(cause)) => self.fail(name, cause),
            None => {}
        }
    }

    /// Whether a problem is about another unit of the command, which may not have been started yet.
    fn blames_other_unit(&self, name: &str, problem: &Reason) -> bool {
        let has_failed = |other: &String| {
            self.failed.contains(other)
                || self
                    .unreported
                    .iter()
                    .any(|unreported| unreported.unit == *other)
        };
        let mut others = self.names.iter().filter(|other| *other != name);
        others.any(|other| problem.mentions(other) && !has_failed(other))
    }

    fn fail(&mut self, name: &str, cause: FailureCause) {
        self.stalls.record_outcome();
        self.units.remove(name);
        self.unreported.push(Failure {
            unit: name.to_owned(),
            cause,
        });
    }

    fn report_failures(&mut self, client: &Client) {
        self.unreported.sort_by(|a, b| a.unit.cmp(&b.unit));
        failure::report(client, self.goal, &self.unreported);
        for failure in self.unreported.drain(..) {
            self.failed.push(failure.unit);
        }
    }
}

/// A [`Wait`] together with the streams that report on its units.
struct FollowedUnits<'a> {
    wait: &'a mut Wait,
    client: &'a Client,
    unit_watch: &'a mut UnitWatch,
    rollout_watch: Option<Watch<Rollout>>,
}

enum Change {
    Unit(Box<UnitStatus>),
    Rollouts(Vec<Rollout>),
}

impl Subject for FollowedUnits<'_> {
    type Change = Change;

    const CHECKS: Checks = Checks::Every(TICK);

    async fn next_change(&mut self) -> Result<Change, ClientError> {
        let rollouts = async { Some(self.rollout_watch.as_mut()?.next().await) };
        tokio::select! {
            status = self.unit_watch.next(), if !self.wait.units.is_empty() => {
                Ok(Change::Unit(Box::new(status?)))
            }
            Some(changed) = rollouts => changed.map(Change::Rollouts),
        }
    }

    async fn report(&mut self, change: Change) {
        match change {
            Change::Unit(status) => self.wait.update(*status, self.unit_watch.is_polled()),
            Change::Rollouts(changed) => self.wait.rollouts.report(self.client, &changed).await,
        }
        if self.wait.has_only_rollouts_left() {
            self.wait.report_failures(self.client);
        }
    }

    async fn check(&mut self) {
        let wait = &mut *self.wait;
        // a wait for the disruption budget counts neither toward the time limit nor as a stall
        if wait.held.is_waiting(self.client, &wait.units).await {
            wait.limit_began = Instant::now();
            wait.stalls.record_outcome();
        }
        wait.check_units(self.unit_watch.is_polled());
    }

    async fn explain_wait(&mut self) {
        let wait = &mut *self.wait;
        wait.rollouts.report_stall();
        if wait.stalls.is_stalled() || wait.has_only_rollouts_left() {
            wait.report_failures(self.client);
        }
        wait.stalls.report(&mut wait.units);
    }

    async fn report_timeout(&mut self) {
        self.wait.rollouts.give_up();
        for (name, unit) in std::mem::take(&mut self.wait.units) {
            self.wait
                .fail(&name, FailureCause::TimedOut(unit.reason().clone()));
        }
    }

    fn has_ended(&self) -> bool {
        self.wait.units.is_empty() && self.wait.rollouts.have_ended()
    }

    fn elapsed(&self) -> Duration {
        // a restart or reload takes the units in turns, and each turn has the whole time limit
        let time_of_turn = self.wait.rollouts.time_of_turn();
        time_of_turn.unwrap_or_else(|| self.wait.limit_began.elapsed())
    }

    fn status_lines(&self) -> Vec<String> {
        let wait = &*self.wait;
        if wait.has_only_rollouts_left() {
            return vec![wait.rollouts.status_line()];
        }
        let (total, remaining) = (wait.names.len(), wait.units.len());
        if total <= 1 {
            return Vec::new();
        }
        let pending = wait
            .units
            .values()
            .filter_map(TrackedUnit::pending_time)
            .count();
        let failed = wait.unreported.len() + wait.failed.len();
        vec![status_line(wait.goal, total, remaining, pending, failed)]
    }
}

/// Counts the units by state. The `pending` units are among the `remaining` ones.
fn status_line(
    goal: Goal,
    total: usize,
    remaining: usize,
    pending: usize,
    failed: usize,
) -> String {
    let (command, desired) = (goal.command(), goal.desired_state());
    let done = total - remaining - failed;
    let mut line = format!("{command}: {done} of {total} {desired}");
    for (count, state) in [
        (remaining - pending, "in progress"),
        (pending, "pending"),
        (failed, "failed"),
    ] {
        if count > 0 {
            line += &format!(", {count} {state}");
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::{Goal, status_line};

    #[test]
    fn the_status_line_counts_units_by_state() {
        let line = |remaining, pending, failed| {
            status_line(Goal::Started, 100, remaining, pending, failed)
        };
        assert_eq!(line(100, 0, 0), "start: 0 of 100 launched, 100 in progress");
        assert_eq!(
            line(43, 3, 1),
            "start: 56 of 100 launched, 40 in progress, 3 pending, 1 failed"
        );
        assert_eq!(line(0, 0, 0), "start: 100 of 100 launched");
    }
}
