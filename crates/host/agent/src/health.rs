//! Runs the health checks of units (`HealthCheck=`), each in a task of its own.
//!
//! The crate `agent-plan` lists the checks and judges their results. A check that keeps passing is
//! reported rarely, and costs no record and no line in the journal.
//!
//! A *run* is a number that tells one start of a unit from the next. Each check belongs to one run
//! and one version. Its task also repeats the unit's `NameCheck=` options, which decide whether
//! further DNS names lead to the unit.

mod check_service;
mod command;
mod limit;
mod listener;
mod names;
mod network;
mod sock_diag;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use agent_plan::{Machine, UnitEvent, Version, starting_pause};
use futures_util::future::{join, join_all};
use model::requirements::{HealthCheck, Probe};
use model::spec::UnitNames;
use model::{Health, HealthStatus};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use unitfile::{Hash, UnitName};

use crate::agent::Agent;
use crate::blocking::run_blocking;
use crate::clock::Clock;
use crate::failure::with_causes;
use crate::task_result::TaskResult;
use command::CommandRunner;
use limit::within;
use names::NameCheck;
use network::Connector;

/// How many characters of a check's output are kept.
const MAX_OUTPUT: usize = 200;
/// Checks with an interval of at least two ticks begin together at multiples of this time, because
/// waking a thread costs more than a check over the loopback interface.
const TICK: Duration = Duration::from_millis(500);

/// While a starting unit refuses connections, the next attempt follows after the time waited so far
/// divided by this number: 100 ms after 1.6 s. [`CLOSED_PORT_PAUSE`] is the minimum.
const CLOSED_PORT_DIVISOR: u32 = 16;
const CLOSED_PORT_PAUSE: Duration = Duration::from_millis(10);

/// Repeated successes are reported in series of 1, 2, 4 and so on, up to this length.
const MAX_UNREPORTED: u64 = 64;

/// The result of one check. The error is its output.
type Verdict = Result<(), String>;

/// The checks that are running.
#[derive(Default)]
pub(crate) struct Checks(BTreeMap<UnitName, RunningCheck>);

struct RunningCheck {
    /// The run and the version that it checks; none once it was told to end.
    subject: Option<(u64, Hash)>,
    /// The task ends when this is dropped.
    keep: Option<oneshot::Sender<()>>,
    /// Closed when the task has cleaned up.
    ended: oneshot::Receiver<()>,
}

impl Checks {
    /// Ends the checks that the machine no longer lists. Returns the tasks of the new ones.
    pub(crate) fn follow(
        &mut self,
        machine: &Machine,
        agent: &Arc<Agent>,
        clock: Clock,
        results: &UnboundedSender<TaskResult>,
    ) -> Vec<CheckTask> {
        let listed = machine
            .checks()
            .map(|check| (&check.version.spec.names.record, check));
        let listed = BTreeMap::from_iter(listed);
        // Tell obsolete checks to end. Keep their entries until they have cleaned up, so that the
        // unit's next check can wait for that.
        self.0.retain(|name, running| {
            let wanted = listed
                .get(name)
                .map(|check| (check.run, check.version.hash));
            if running.subject != wanted {
                (running.subject, running.keep) = (None, None);
            }
            running.subject.is_some()
                || running.ended.try_recv() == Err(oneshot::error::TryRecvError::Empty)
        });
        let mut tasks = Vec::new();
        for (name, check) in listed {
            if self
                .0
                .get(name)
                .is_some_and(|running| running.subject.is_some())
            {
                continue;
            }
            let (keep, cancelled) = oneshot::channel();
            let (end, ended) = oneshot::channel();
            let running = RunningCheck {
                subject: Some((check.run, check.version.hash)),
                keep: Some(keep),
                ended,
            };
            let previous = self.0.insert(name.clone(), running);
            tasks.push(CheckTask {
                previous_ended: previous.map(|previous| previous.ended),
                cancelled,
                _end: end,
                job: CheckJob {
                    agent: Arc::clone(agent),
                    version: Arc::clone(check.version),
                    options: check.options.with_ports(&agent.files.ports(name)),
                    rivals: machine.rivals(&check),
                    run: check.run,
                    ready_by: check.ready_by.map(|time| clock.instant(time)),
                    epoch: clock.instant(Duration::ZERO),
                    results: results.clone(),
                },
            });
        }
        tasks
    }
}

/// The task that checks one run of a unit. It begins when the unit's previous task has cleaned up.
pub(crate) struct CheckTask {
    job: CheckJob,
    previous_ended: Option<oneshot::Receiver<()>>,
    /// Closed when [`RunningCheck::keep`] is dropped.
    cancelled: oneshot::Receiver<()>,
    /// Closes [`RunningCheck::ended`] when the task is dropped.
    _end: oneshot::Sender<()>,
}

/// The repeated successes of a check, which are reported in series of growing length.
struct RepeatedPasses {
    unreported: u64,
    series_length: u64,
}

impl RepeatedPasses {
    /// Counts a success. Returns the number to report if that completes the series.
    fn add_one(&mut self) -> Option<u64> {
        self.unreported += 1;
        if self.unreported < self.series_length {
            return None;
        }
        self.end_series()
    }

    /// Returns the number of unreported successes, if there are any, and begins a longer series.
    fn end_series(&mut self) -> Option<u64> {
        if self.unreported == 0 {
            return None;
        }
        self.series_length = (2 * self.series_length).min(MAX_UNREPORTED);
        Some(std::mem::take(&mut self.unreported))
    }
}

struct CheckJob {
    agent: Arc<Agent>,
    version: Arc<Version>,
    options: HealthCheck,
    /// The other units that may have taken the port before this run began. An answer from one of
    /// them does not pass the check.
    rivals: Vec<UnitNames>,
    run: u64,
    /// The time by which a starting unit must pass; none if the unit is not starting.
    ready_by: Option<Instant>,
    /// The time from which ticks are counted.
    epoch: Instant,
    results: UnboundedSender<TaskResult>,
}

impl CheckTask {
    pub(crate) async fn run(mut self) {
        // wait for the previous check to end, because both would use the same service for their
        // commands
        if let Some(previous) = self.previous_ended.take() {
            let _ = previous.await;
        }
        let mut commands = CommandRunner::new(&self.job.agent, &self.job.version, None);
        let mut names = NameCheck::all_of(&self.job);
        let repeat_names = join_all(names.iter_mut().map(NameCheck::repeat));
        tokio::select! {
            biased;
            _ = &mut self.cancelled => {}
            _ = Box::pin(join(self.job.repeat(&mut commands), repeat_names)) => {}
        }
        commands.close().await;
        join_all(names.into_iter().map(NameCheck::close)).await;
    }
}

impl CheckJob {
    /// Checks the unit again and again. Never returns.
    ///
    /// A starting unit is checked at the pace of [`starting_pause`], until it passes or `ready_by`
    /// is reached. Then the regular interval applies. Failures and the first success are reported
    /// at once, further successes only as counts.
    async fn repeat(&self, commands: &mut CommandRunner<'_>) {
        let mut connector = Connector::default();
        let (mut ready_by, mut failures, mut has_passed) = (self.ready_by, 0_u32, false);
        let (interval, mut is_redirected) = (self.options.interval, false);
        let mut passes = RepeatedPasses {
            unreported: 0,
            series_length: 1,
        };
        let began = Instant::now();
        let mut due = began + ready_by.map_or(self.offset(), |_| Duration::ZERO);
        loop {
            // retry a starting unit's closed port before the next check is due, because a refused
            // connection costs the unit nothing
            let early =
                Instant::now() + CLOSED_PORT_PAUSE.max(began.elapsed() / CLOSED_PORT_DIVISOR);
            let is_early = ready_by.is_some() && connector.is_refused && early < due;
            let time = match ready_by {
                Some(_) if is_early => early,
                None if interval >= 2 * TICK => self.tick_before(due),
                _ => due,
            };
            sleep_until(time).await;
            let mut result = self
                .check(&self.options.probe, &mut connector, commands)
                .await;
            if is_early && connector.is_refused {
                continue;
            }
            if connector.redirect.is_some() != is_redirected {
                is_redirected = !is_redirected;
                self.report_redirect(connector.redirect.as_deref().unwrap_or_default());
            }
            // confirm who listens only when the check begins to pass: a unit that keeps passing
            // keeps its port
            if let Some(peer) = connector.peer().filter(|_| result.is_ok() && !has_passed) {
                result = listener::confirm(&self.version, &self.rivals, peer).await;
            }
            let had_passed = has_passed;
            has_passed = result.is_ok();
            self.report_verdict(result, had_passed, &mut passes);
            let now = Instant::now();
            let has_start_ended = ready_by.is_some_and(|deadline| has_passed || deadline <= now);
            if has_start_ended {
                ready_by = None;
            }
            due = if has_start_ended {
                now + self.offset()
            } else if ready_by.is_some() {
                failures = failures.saturating_add(1);
                now + starting_pause(&self.options, failures - 1)
            } else {
                (due + interval).max(now)
            };
        }
    }

    /// Reports the result of a check. If the previous check `had_passed`, a success is only counted.
    fn report_verdict(&self, verdict: Verdict, had_passed: bool, passes: &mut RepeatedPasses) {
        let run = self.run;
        if had_passed && verdict.is_ok() {
            if let Some(count) = passes.add_one() {
                self.report(UnitEvent::Passed { run, count });
            }
            return;
        }
        if let Some(count) = passes.end_series() {
            self.report(UnitEvent::Passed { run, count });
        }
        let result = verdict.map_err(|output| one_line(&output));
        self.report(UnitEvent::Checked { run, result });
    }

    fn report(&self, event: UnitEvent) {
        let checked = (self.version.spec.names.record.clone(), event);
        // ignore a failure: the driver may have ended
        let _ = self.results.send(TaskResult::of_units([checked]));
    }

    fn report_redirect(&self, redirect: &str) {
        let (unit, redirect) = (&self.version.spec.names.record, one_line(redirect));
        if !redirect.is_empty() {
            tracing::warn!(%unit, redirect, "health check gets only a redirect, which always passes");
        }
        self.report(UnitEvent::Redirected(self.run, redirect));
    }

    /// Returns a part of the interval that differs between units, so that units which start together are
    /// not checked together.
    fn offset(&self) -> Duration {
        let mut hasher = DefaultHasher::new();
        hasher.write(self.version.spec.names.record.as_str().as_bytes());
        self.options.interval / 64 * (1 + u32::from(hasher.finish().to_le_bytes()[0] % 64))
    }

    async fn check(
        &self,
        probe: &Probe,
        connector: &mut Connector,
        commands: &mut CommandRunner<'_>,
    ) -> Verdict {
        let limit = self.options.timeout;
        let checked = match probe {
            Probe::Command(line) => return Box::pin(commands.run(line, limit)).await,
            Probe::Container => within(limit, self.check_container()).await,
            Probe::Tcp(address) => within(limit, connector.check_tcp(address)).await,
            Probe::Http {
                address,
                path,
                is_tls,
            } => {
                within(
                    limit,
                    connector.check_http(address, path, *is_tls, self.options.max_status),
                )
                .await
            }
        };
        checked.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")))
    }

    async fn check_container(&self) -> Verdict {
        let (files, unit) = (
            Arc::clone(&self.agent.files),
            self.version.spec.names.record.clone(),
        );
        match run_blocking(move || files.has_lost_its_containers(&unit)).await {
            Ok(true) => Err("its container has ended".to_owned()),
            _ => Ok(()),
        }
    }

    fn tick_before(&self, time: Instant) -> Instant {
        let beyond = (time - self.epoch).as_nanos() % TICK.as_nanos();
        time - Duration::from_nanos(u64::try_from(beyond).unwrap_or_default())
    }
}

/// Shortens an output to one line that is safe to print.
fn one_line(output: &str) -> String {
    let words = Vec::from_iter(output.split_whitespace()).join(" ");
    let line = model::escape::cell(&words);
    match line.char_indices().nth(MAX_OUTPUT) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line.into_owned(),
    }
}

/// Logs a new verdict.
pub(crate) fn log_health(unit: &UnitName, health: &Health) {
    match health.status {
        HealthStatus::Starting => {}
        HealthStatus::Ready => tracing::info!(%unit, "unit is ready"),
        HealthStatus::Unhealthy => {
            tracing::warn!(%unit, output = health.output, "unit is unhealthy")
        }
    }
}

/// Asks systemd to restart a unit. If that fails, the unit becomes unhealthy again.
pub(crate) async fn restart_unhealthy(agent: Arc<Agent>, unit: UnitName) -> TaskResult {
    tracing::warn!(%unit, "restarting unhealthy unit");
    let name = UnitNames::of(&unit).systemd;
    if let Err(error) = agent.systemd.try_restart(&name).await {
        tracing::warn!(%unit, error = %with_causes(&error), "cannot restart unit");
    }
    TaskResult::of_units([(unit, UnitEvent::RestartQueued)])
}
