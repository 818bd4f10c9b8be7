//! Stops all units of a machine that leaves the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use fleet::MachineId;
use fleet::handover::HandoverState;
use fleet::requirements::JobWait;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use registry::Registry;
use systemd::{Status, Systemd};
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::time::{Instant, sleep, timeout};
use unitfile::UnitName;

use crate::addresses::Addresses;
use crate::failure::Failure;
use crate::fence::Fence;
use crate::handover::{CHECK_INTERVAL, handover_states, is_leader_unaware};
use crate::jobs::Jobs;
use crate::runs::RunWriter;

/// Time for releasing the claim on a fenced unit that is down. If it is not released, it ends some
/// time after the lease.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for asking etcd about handovers. systemd may stop the units meanwhile, because the machine
/// shuts down.
const HANDOVER_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for recording runs. A job whose success is not recorded runs again on its next machine.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for the leader to assign the units to other machines.
const REASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a machine that leaves waits for its units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaveLimits {
    /// For the units to stop.
    pub stop: Duration,
    /// For other machines to start units with `MoveOrder=start-first`.
    pub handover: Duration,
    /// For running jobs to end by themselves. `WaitForJobSec=` may be shorter.
    pub jobs: Duration,
}

impl LeaveLimits {
    /// The limits if everything has to happen within `time`.
    pub fn within(time: Duration) -> LeaveLimits {
        LeaveLimits {
            stop: time,
            handover: time / 2,
            jobs: time / 2,
        }
    }

    /// The limits before a shutdown of the machine. Only jobs hold it up: they may be lost otherwise.
    pub fn before_shutdown() -> LeaveLimits {
        LeaveLimits {
            stop: Duration::from_secs(10),
            handover: Duration::from_secs(5),
            jobs: Duration::MAX,
        }
    }
}

type StopResult = (UnitName, Result<Status, Failure>);

/// The parts of an agent that stop its units and release what they hold.
pub(crate) struct Departure<'a, S> {
    pub(crate) jobs: Jobs<'a, S>,
    pub(crate) registry: &'a Registry,
    pub(crate) fence: &'a Fence<S>,
    pub(crate) addresses: &'a Addresses<S>,
    pub(crate) run_writer: &'a RunWriter,
}

impl<S: Systemd> Departure<'_, S> {
    /// Stops units within `limits`, and calls `on_stopped` for each as soon as it is down.
    pub(crate) async fn stop(
        &self,
        machine: Option<&MachineId>,
        units: BTreeSet<UnitName>,
        limits: LeaveLimits,
        mut on_stopped: impl FnMut(&UnitName),
    ) {
        let (results, mut stop_results) = mpsc::unbounded_channel();
        let (mut jobs, others) = self.split_running_jobs(units).await;
        for (_, wait) in &mut jobs {
            wait.limit = limits.jobs.min(wait.limit);
        }
        let longest_wait = jobs
            .iter()
            .map(|(_, wait)| wait.limit)
            .max()
            .unwrap_or_default();
        let stop_timeout = limits
            .stop
            .max(longest_wait.saturating_add(limits.handover));
        let stops = Box::pin(self.stop_all(machine, jobs, others, limits.handover, results));
        let mut records_as = machine;
        let handle_results = async {
            let mut releases = FuturesUnordered::new();
            loop {
                let (name, result) = tokio::select! {
                    Some(result) = stop_results.recv() => result,
                    Some(()) = releases.next() => continue,
                    else => return,
                };
                match result {
                    Ok(_) => {
                        if let Some(machine) = records_as {
                            let flushed =
                                timeout(RECORD_TIMEOUT, self.run_writer.flush(machine)).await;
                            // an outage delays only the first unit
                            records_as = matches!(flushed, Ok(Ok(()))).then_some(machine);
                        }
                        on_stopped(&name);
                        releases.push(async move {
                            let releases = async {
                                tokio::join!(
                                    self.fence.release_claim(&name),
                                    self.addresses.release_of(&name)
                                )
                            };
                            let _ = timeout(RELEASE_TIMEOUT, releases).await;
                        });
                    }
                    Err(failure) => {
                        tracing::warn!(unit = %name, problem = failure.problem, "cannot stop unit");
                    }
                }
            }
        };
        let all_stopped = async {
            tokio::select! {
                _ = async { tokio::join!(stops, handle_results) } => {}
                () = self.addresses.renew_granted() => {}
            }
        };
        if timeout(stop_timeout, all_stopped).await.is_err() {
            tracing::warn!(timeout = ?stop_timeout, "some units did not stop in time");
        }
        if let Some(machine) = records_as {
            let flush = self.run_writer.flush_with_lines(machine, self.jobs.systemd);
            let _ = timeout(RECORD_TIMEOUT, Box::pin(flush)).await;
        }
    }

    async fn stop_all(
        &self,
        machine: Option<&MachineId>,
        jobs: Vec<(UnitName, JobWait)>,
        mut units: BTreeSet<UnitName>,
        handover_timeout: Duration,
        results: UnboundedSender<StopResult>,
    ) {
        let needed = jobs
            .iter()
            .flat_map(|(job, _)| self.jobs.files.stop_dependencies(job));
        let needed: BTreeSet<UnitName> = needed.filter(|name| units.remove(name)).collect();
        let start_first: Vec<UnitName> = units
            .iter()
            .filter(|name| machine.is_some() && self.jobs.files.requirements(name).start_first)
            .cloned()
            .collect();
        // units that are down, or whose status is unknown, need no handover
        let status = self
            .jobs
            .systemd
            .status(&start_first)
            .await
            .unwrap_or_default();
        let needs_handover = |name: &UnitName| status.get(name).is_some_and(Status::is_up);
        let (handed_over, others): (BTreeSet<UnitName>, BTreeSet<UnitName>) =
            units.into_iter().partition(needs_handover);
        let stop_jobs: Vec<_> = jobs
            .into_iter()
            .map(|(name, wait)| self.stop_job(name, wait, results.clone()))
            .collect();
        let stop_jobs = async {
            join_all(stop_jobs).await;
            self.stop_units(needed, results.clone()).await;
        };
        let stop_others = self.stop_units(others, results.clone());
        let hand_over = async {
            if let Some(machine) = machine {
                self.stop_after_handover(machine, handed_over, handover_timeout, results.clone())
                    .await;
            }
        };
        tokio::join!(stop_jobs, stop_others, hand_over);
    }

    /// Separates the running jobs, with the time for which each may run on.
    async fn split_running_jobs(
        &self,
        mut units: BTreeSet<UnitName>,
    ) -> (Vec<(UnitName, JobWait)>, BTreeSet<UnitName>) {
        let files = self.jobs.files;
        let timer_jobs = files.timer_jobs(&units);
        let jobs = units.iter().filter_map(|name| {
            let wait = files.job_wait(name, timer_jobs.contains(name))?;
            Some((name.clone(), wait))
        });
        let mut jobs: Vec<(UnitName, JobWait)> = jobs.collect();
        let running = self.running_jobs(&jobs).await;
        jobs.retain(|(name, _)| running.contains(name));
        units.retain(|name| !running.contains(name));
        (jobs, units)
    }

    /// Returns which of these jobs are running.
    async fn running_jobs(&self, jobs: &[(UnitName, JobWait)]) -> BTreeSet<UnitName> {
        let names: Vec<UnitName> = jobs.iter().map(|(name, _)| name.clone()).collect();
        let status = self.jobs.systemd.status(&names).await.unwrap_or_default();
        let running = jobs.iter().filter(|(name, wait)| {
            let status = status.get(name);
            status.is_some_and(|status| wait.is_running(status.active_state()))
        });
        running.map(|(name, _)| name.clone()).collect()
    }

    /// Stops a job when it has ended, or after `wait`.
    async fn stop_job(&self, name: UnitName, wait: JobWait, results: UnboundedSender<StopResult>) {
        let job = [(name.clone(), wait)];
        tracing::info!(unit = %name, limit = ?wait.limit, "waiting for the end of a running job");
        let ended = async {
            while !self.running_jobs(&job).await.is_empty() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        if timeout(wait.limit, ended).await.is_err() {
            tracing::warn!(unit = %name, "stopping a running job");
        }
        self.stop_units(BTreeSet::from([name]), results).await;
    }

    async fn stop_units(&self, units: BTreeSet<UnitName>, results: UnboundedSender<StopResult>) {
        let report = |name, result| drop(results.send((name, result)));
        self.jobs
            .stop_units(units.into_iter().collect(), &BTreeSet::new(), report)
            .await;
    }

    /// Stops each unit when another machine has started it, and all that are left after
    /// `handover_timeout`.
    async fn stop_after_handover(
        &self,
        machine: &MachineId,
        mut waiting: BTreeSet<UnitName>,
        handover_timeout: Duration,
        results: UnboundedSender<StopResult>,
    ) {
        let started = Instant::now();
        // counts only while etcd answers and no dead leader keeps others from deciding
        let mut decidable_since = None;
        let mut stops = FuturesUnordered::new();
        while !waiting.is_empty() || !stops.is_empty() {
            let units: Vec<UnitName> = waiting.iter().cloned().collect();
            let check = async {
                sleep(CHECK_INTERVAL).await;
                let status = self.jobs.systemd.status(&units).await.unwrap_or_default();
                let states = handover_states(self.registry, machine, units.clone());
                let answers =
                    async { tokio::join!(states, is_leader_unaware(self.registry, machine)) };
                let answers = timeout(HANDOVER_CHECK_TIMEOUT, answers).await;
                (answers.unwrap_or_default(), status)
            };
            let ((handover_states, is_leader_unaware), status) = tokio::select! {
                checked = check, if !waiting.is_empty() => checked,
                Some(()) = stops.next() => continue,
            };
            decidable_since = if handover_states.is_empty() || is_leader_unaware {
                None
            } else {
                decidable_since.or_else(|| Some(Instant::now()))
            };
            let is_timed_out = started.elapsed() > handover_timeout;
            let is_not_reassigned = decidable_since
                .is_some_and(|since: Instant| since.elapsed() > REASSIGNMENT_TIMEOUT);
            // systemd stops the units itself if the machine shuts down
            let is_down = |unit: &UnitName| status.get(unit).is_some_and(|status| !status.is_up());
            let must_stop = |unit: &UnitName| match handover_states.get(unit) {
                _ if is_down(unit) => true,
                Some(HandoverState::Complete) => true,
                Some(HandoverState::NotReassigned) => is_not_reassigned || is_timed_out,
                Some(HandoverState::Starting) | None => is_timed_out,
            };
            let (due, still_waiting) = waiting.into_iter().partition::<BTreeSet<_>, _>(must_stop);
            waiting = still_waiting;
            if !due.is_empty() {
                let results = results.clone();
                stops.push(async move {
                    let addresses = due.iter().map(|unit| self.addresses.release_of(unit));
                    tokio::join!(join_all(addresses), self.stop_units(due.clone(), results));
                });
            }
        }
    }
}
