//! Waits until units have reached the state that a command asked for.
//!
//! | file | content |
//! |---|---|
//! | `rollout` | units that the server updates in a rollout, and judges itself |
//! | `deployment` | the units of a deployment, which the server judges as well |
//! | `services` | a deployment on a terminal: one line for each service |
//! | `operation` | any operation, as the leader records it |
//! | `turn` | holds a command back while a deployment has yet to change its units |
//! | `held` | units whose restart waits at the gate |
//! | `progress`, `failure` | messages during and after the wait |
//!
//! The crate `outcome` judges the units for which the cluster records no outcome.
//!
//! A unit that no machine can run fails the command after [`PENDING_LIMIT`], unless the command has
//! a time limit. Its desired state remains, so it starts as soon as a machine becomes eligible.

mod deployment;
mod failure;
mod held;
mod operation;
mod progress;
mod restored;
mod rollout;
mod services;
mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use api_types::v2::{PutResult, UnitStatus};
use client::{Client, ClientError, UnitWatch};
use model::{Order, Verb};
use outcome::{FailureCause, Machine, Reason, Success, TrackedUnit};
use terminal::{format, output};
use tokio::time::{Instant, MissedTickBehavior, interval};

pub(crate) use deployment::{until_deployment_begins, until_deployment_ends};
use failure::Failure;
pub(crate) use failure::request_refused;
pub(crate) use operation::until_operation_ends;
pub(crate) use outcome::Goal;
use progress::{Progress, StatusLine};
use rollout::FollowedRollouts;
pub(crate) use turn::{after_deployments, after_deployments_of_credential, until_created};

/// How often time limits are checked. Statuses are handled as they arrive.
const TICK: Duration = Duration::from_millis(100);
/// How long a unit may be pending.
const PENDING_LIMIT: Duration = Duration::from_secs(5);
/// The unit of `--block-attempts`.
const ATTEMPT: Duration = Duration::from_secs(2);

/// The time limit of `--block-attempts`; none if it is not positive.
pub(crate) fn wait_limit(attempts: i64) -> Option<Duration> {
    let attempts = u32::try_from(attempts).unwrap_or(0);
    (attempts > 0).then(|| ATTEMPT.saturating_mul(attempts))
}

/// Reads statuses that add detail to messages. Those that cannot be read are left out.
pub(crate) async fn statuses(
    client: &Client,
    units: impl Iterator<Item = &str>,
) -> BTreeMap<String, UnitStatus> {
    let units: Vec<String> = units.map(str::to_owned).collect();
    let found = client.statuses_of(&units).await.unwrap_or_default();
    found.into_iter().map(|it| (it.name.clone(), it)).collect()
}

/// The time for the rules of `outcome`.
pub(crate) fn now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

/// Writes a machine in a result or a reason.
pub(crate) fn name(machine: &Machine) -> String {
    format::machine(&machine.id, &machine.address, false)
}

/// The line for a unit that has reached its goal, or that was skipped.
pub(crate) fn success_message(status: &UnitStatus) -> String {
    Success::of(status).describe(&status.name, name)
}

/// Prints that a unit has reached its goal, or has carried out an order on `place`. `message` says how it
/// runs now. Scripts may read the lines of a restart, which are those of fleet 1.0.
fn print_success(verb: Option<Verb>, unit: &str, place: Option<String>, message: &str) {
    match (verb, place) {
        (Some(Verb::Reload), Some(place)) => {
            output::print(&format!("Unit {unit} reloaded on {place}"))
        }
        (Some(Verb::Reload), None) => output::print(&format!("Unit {unit} reloaded")),
        (Some(Verb::Restart), Some(place)) => {
            output::print(&format!("Unit {unit} loaded on {place}\n{message}"));
            output::eprint(&format!("INFO: Unit({unit}) was restarted."));
        }
        _ => output::print(message),
    }
}

/// A wait for some units to reach the same goal.
pub(crate) struct Wait {
    goal: Goal,
    limit: Option<Duration>,
    started: Instant,
    /// All units of the command.
    names: BTreeSet<String>,
    /// Units without an outcome.
    units: BTreeMap<String, TrackedUnit>,
    rollouts: FollowedRollouts,
    held: held::Held,
    progress: Progress,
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
            started: Instant::now(),
            names: BTreeSet::new(),
            units: BTreeMap::new(),
            rollouts: FollowedRollouts::new(goal, results),
            held: held::Held::default(),
            progress: Progress::new(),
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
        self.held.add(self.goal, before);
        self.names.insert(before.name.clone());
        self.units.insert(before.name.clone(), unit);
    }

    /// Adds a unit that has got an order. `before` is its status before the request.
    pub(crate) fn add_ordered(&mut self, before: &UnitStatus, order: Order) {
        let unit = TrackedUnit::new(self.goal, before, None, now()).with_order(order);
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
        let result = self.wait_for_outcomes(client, watch).await;
        self.report_failures(client);
        self.failed.extend(self.rollouts.failed);
        result.map(|()| self.failed)
    }

    async fn wait_for_outcomes(
        &mut self,
        client: &Client,
        watch: &mut UnitWatch,
    ) -> Result<(), ClientError> {
        let status_line = StatusLine::new(self.goal, self.units.len());
        let mut rollouts = self.rollouts.watch(client).await?;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.units.is_empty() || !self.rollouts.have_ended() {
            tokio::select! {
                status = watch.next(), if !self.units.is_empty() => {
                    self.update(status?, watch.is_polled());
                }
                Some(changed) = async { Some(rollouts.as_mut()?.next().await) } => self.rollouts.report(client, &changed?).await,
                _ = ticks.tick() => {
                    if self.held.is_waiting(client, &self.units).await {
                        self.started = Instant::now();
                        self.progress.record_outcome();
                    }
                    self.check_time(client, watch.is_polled());
                }
            }
            if self.units.is_empty() && !self.rollouts.have_ended() {
                self.report_failures(client);
                output::set_status_line(&self.rollouts.status_line());
            } else {
                status_line.update(&self.units, self.unreported.len() + self.failed.len());
            }
        }
        Ok(())
    }

    fn update(&mut self, status: UnitStatus, is_polled: bool) {
        let name = status.name.clone();
        if let Some(unit) = self.units.get_mut(&name) {
            unit.update(status, now());
            self.check_outcome(&name, is_polled);
        }
    }

    fn check_time(&mut self, client: &Client, is_polled: bool) {
        self.units.values_mut().for_each(|unit| unit.advance(now()));
        let names: Vec<String> = self.units.keys().cloned().collect();
        for name in &names {
            self.check_outcome(name, is_polled);
        }
        let elapsed = self.rollouts.time_of_turn();
        let elapsed = elapsed.unwrap_or_else(|| self.started.elapsed());
        let has_timed_out = self.limit.is_some_and(|it| elapsed >= it);
        self.rollouts.check_time(has_timed_out);
        for name in &names {
            let Some(unit) = self.units.get(name) else {
                continue;
            };
            if has_timed_out {
                self.fail(name, FailureCause::TimedOut(unit.reason().clone()));
            } else if self.limit.is_none() && unit.pending_time() >= Some(PENDING_LIMIT) {
                self.fail(name, FailureCause::Pending(unit.reason().clone()));
            }
        }
        if self.progress.is_stalled() {
            self.report_failures(client);
        }
        self.progress.report(&mut self.units);
    }

    fn check_outcome(&mut self, name: &str, is_polled: bool) {
        let Some(unit) = self.units.get(name) else {
            return;
        };
        match unit.outcome(is_polled) {
            Some(Ok(())) => {
                if !(self.omits_skipped && Success::of(&unit.status).is_skipped()) {
                    let (verb, place) = (unit.order.map(|it| it.verb), Machine::of(&unit.status));
                    let message = success_message(&unit.status);
                    print_success(verb, name, place.as_ref().map(self::name), &message);
                }
                self.progress.record_outcome();
                self.units.remove(name);
            }
            Some(Err(FailureCause::Failed(problem)))
                if unit.may_recover() && self.names_other_unit(name, &problem) => {}
            Some(Err(cause)) => self.fail(name, cause),
            None => {}
        }
    }

    /// Whether a problem is about another unit of the command, which may not have been started yet.
    fn names_other_unit(&self, name: &str, problem: &Reason) -> bool {
        let has_failed = |other: &String| {
            self.failed.contains(other) || self.unreported.iter().any(|it| it.unit == *other)
        };
        let mut others = self.names.iter().filter(|other| *other != name);
        others.any(|other| problem.mentions(other) && !has_failed(other))
    }

    fn fail(&mut self, name: &str, cause: FailureCause) {
        self.progress.record_outcome();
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
