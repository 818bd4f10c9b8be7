//! Starts, reloads and stops units, and keeps their launch marks.
//!
//! A launch mark is a file that tells the next agent that fleetd has started a unit.
//!
//! Batches run as concurrent tasks, and two things keep their jobs in order. A [`Turn`] lets a
//! batch queue its jobs only after the previous batch of its kind, starts or stops, has queued its
//! own. A [`Hold`] keeps systemd from running any job of a batch until all are queued. Both are
//! dropped before the results are awaited.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use agent_plan::{Failure, StartResult, UnitEvent, Version};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use model::requirements::can_reload;
use systemd::{Hold, Job as Queued, JobResult, JournalBusy, Status, Systemd, SystemdError};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::sleep;
use unitfile::{UnitName, UnitType};

use crate::Agent;
use crate::failure::{systemd_failure, with_causes};
use crate::task_result::TaskResult;
use crate::turn::Turn;

/// Pause after systemd did not answer.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Most services are ordered after these, which are up before the cluster starts any unit.
const NETWORK_TARGETS: [&str; 2] = ["network.target", "network-online.target"];

/// A unit to stop.
pub(crate) struct Stop {
    pub(crate) version: Arc<Version>,
    /// Whether its socket or path unit may start it again right after its stop.
    pub(crate) may_return: bool,
}

/// Asks systemd for starts and stops, and reports each result as soon as it is known.
pub(crate) struct StartStop {
    pub(crate) agent: Arc<Agent>,
    pub(crate) results: UnboundedSender<TaskResult>,
}

impl StartStop {
    /// Stops units in the order of a shutdown. `related` are the units that systemd stops with them.
    pub(crate) async fn stop_units(
        &self,
        stops: Vec<Stop>,
        related: BTreeSet<UnitName>,
        mut turn: Turn,
    ) {
        self.prepare_stops(&stops).await;
        // units that the guard has frozen cannot stop cleanly yet, and must not delay the others
        let is_paused = |stop: &Stop| self.agent.fence.is_paused(&stop.version.spec.names.record);
        let (paused, mut stops): (Vec<_>, Vec<_>) = stops.into_iter().partition(is_paused);
        // sockets, timers and paths are first, so that they do not start their services again
        stops.sort_by_key(|stop| !is_trigger(&stop.version));
        turn.begin().await;
        let requested_at = SystemTime::now();
        let batch = Vec::from_iter(stops.iter().map(|stop| &*stop.version));
        let hold = self.hold(&batch, related).await;
        let queued = join_all(stops.iter().map(|stop| self.queue_stop(stop))).await;
        drop((hold, turn));
        let (cyclic, queued): (Vec<_>, Vec<_>) = stops
            .into_iter()
            .zip(queued)
            .partition(|(_, job)| is_cycle(job));
        let stop_running = async {
            let results = queued
                .into_iter()
                .map(|(stop, job)| self.await_stop(stop, job, requested_at));
            run_all(results).await;
            // systemd has refused these as an ordering cycle with the jobs that have now ended
            for (stop, _) in cyclic {
                self.stop_alone(stop, requested_at).await;
            }
        };
        let stop_paused = paused
            .into_iter()
            .map(|stop| self.stop_alone(stop, requested_at));
        tokio::join!(stop_running, run_all(stop_paused));
    }

    async fn prepare_stops(&self, stops: &[Stop]) {
        let versions = Vec::from_iter(stops.iter().map(|stop| Arc::clone(&stop.version)));
        for unit in versions.iter().map(|version| &version.spec.names.record) {
            // mark the unit before the stop: if this process ends first, the next agent must know
            // that the unit was stopped
            if let Err(error) = self.agent.files.mark_stopping(unit) {
                tracing::warn!(%unit, error = %with_causes(&error), "cannot write launch mark");
            }
        }
        // record the runs of one-shot units first: a stop lets systemd forget how they have ended
        self.agent
            .runs
            .observe(self.agent.systemd(), &versions)
            .await;
    }

    /// Keeps systemd from running the jobs of a batch until the result is dropped, so that `After=`
    /// and `Before=` apply among them. A hold costs systemd as much as several units, so a single
    /// job and a batch without any order get none.
    async fn hold(&self, batch: &[&Version], mut related: BTreeSet<UnitName>) -> Hold {
        let has_order = |version: &&Version| {
            may_ask_for_order(version)
                || self
                    .agent
                    .files
                    .has_order_in_drop_in(&version.spec.names.systemd)
        };
        let is_unordered = || related.is_empty() && !batch.iter().any(has_order);
        if batch.len() < 2 || is_unordered() {
            return Hold::default();
        }
        related.extend(
            batch
                .iter()
                .map(|version| version.spec.names.systemd.clone()),
        );
        self.agent.systemd.hold_jobs(&related).await
    }

    async fn queue_stop(&self, stop: &Stop) -> Result<Queued, SystemdError> {
        let names = &stop.version.spec.names;
        tracing::info!(unit = %names.record, "stopping unit");
        self.agent.counters.stops.fetch_add(1, Relaxed);
        self.agent.systemd.stop(&names.systemd).await
    }

    /// Stops a unit outside of a batch, as soon as it is not paused.
    async fn stop_alone(&self, stop: Stop, requested_at: SystemTime) {
        let unit = &stop.version.spec.names.record;
        self.agent.fence.await_end_of_pause(unit).await;
        let queued = self.queue_stop(&stop).await;
        self.await_stop(stop, queued, requested_at).await;
    }

    /// Waits until a unit is down, and reports the result.
    async fn await_stop(
        &self,
        stop: Stop,
        queued: Result<Queued, SystemdError>,
        requested_at: SystemTime,
    ) {
        let names = &stop.version.spec.names;
        let mut stopped = self.wait_until_down(&stop, queued).await;
        // add the cause from the journal, such as "umount: /srv: target is busy."
        if let Err(failure) = &mut stopped
            && let Some(line) = self
                .agent
                .systemd
                .explain_failure(&names.systemd, requested_at)
                .await
        {
            failure.problem = format!("{}: {line}", failure.problem);
        }
        self.agent
            .runs
            .observe(self.agent.systemd(), std::slice::from_ref(&stop.version))
            .await;
        self.report(&names.record, UnitEvent::Stopped(stopped));
    }

    async fn wait_until_down(
        &self,
        stop: &Stop,
        queued: Result<Queued, SystemdError>,
    ) -> Result<Status, Failure> {
        let names = &stop.version.spec.names;
        let stop_failed = |error| systemd_failure("stop", &error);
        let mut result = queued.map_err(stop_failed)?.result().await;
        while result == JobResult::Lost {
            result = match self.find_job(&names.systemd).await {
                Some(queued) => queued.result().await,
                // it has ended, and the status tells how
                None => JobResult::Done,
            };
        }
        let status = self
            .agent
            .systemd
            .status(std::slice::from_ref(&names.systemd))
            .await;
        let may_be_up_again = stop.may_return && result == JobResult::Done;
        match status.map_err(stop_failed)?.remove(&names.systemd) {
            Some(status) if !status.is_up() || may_be_up_again => {
                self.agent.files.remove_launch_mark(&names.record)?;
                Ok(status)
            }
            _ => Err(Failure::transient(format!(
                "the unit is still active after its stop job (result: {result})"
            ))),
        }
    }

    /// Starts units in the order of a boot. `related` are the units that systemd starts with them.
    pub(crate) async fn start_units(
        &self,
        mut versions: Vec<Arc<Version>>,
        related: BTreeSet<UnitName>,
        mut turn: Turn,
    ) {
        let names = Vec::from_iter(
            versions
                .iter()
                .map(|version| version.spec.names.systemd.clone()),
        );
        // Only a unit in systemd's memory has a count of starts to reset, so the others save a
        // call. In doubt, reset all.
        let in_memory = match self.agent.systemd.in_memory(&names).await {
            Ok(found) => BTreeSet::from_iter(found.into_keys()),
            Err(_) => BTreeSet::from_iter(names),
        };
        // sockets, timers and paths are first: systemd refuses a socket whose service runs, and
        // forgets the run of a job that no timer refers to
        versions.sort_by_key(|version| !is_trigger(version));
        turn.begin().await;
        let batch = Vec::from_iter(versions.iter().map(Arc::as_ref));
        let hold = self.hold(&batch, related).await;
        let starts = versions
            .iter()
            .map(|version| self.queue_start(version, &in_memory));
        let queued = join_all(starts).await;
        drop((hold, turn));
        let (cyclic, queued): (Vec<_>, Vec<_>) = versions
            .iter()
            .zip(queued)
            .partition(|(_, job)| is_cycle(job));
        run_all(
            queued
                .into_iter()
                .map(|(version, job)| self.await_start(version, job)),
        )
        .await;
        for (version, _) in cyclic {
            let job = self.queue_start(version, &in_memory).await;
            self.await_start(version, job).await;
        }
    }

    async fn await_start(&self, version: &Version, job: Result<Queued, SystemdError>) {
        match job {
            Ok(job) => self.follow_start(version, job).await,
            Err(error) => {
                let failure = systemd_failure("start", &error);
                self.report(
                    &version.spec.names.record,
                    UnitEvent::StartQueued(Err(failure)),
                );
            }
        }
    }

    /// Follows a start that an earlier agent has requested.
    pub(crate) async fn adopt_start(&self, version: &Version) {
        self.follow_start(version, Queued::ended(JobResult::Lost))
            .await;
    }

    /// Returns the job of a unit after its result was lost. Waits until systemd answers.
    async fn find_job(&self, name: &UnitName) -> Option<Queued> {
        loop {
            match self.agent.systemd.queued_job(name).await {
                Err(error) if error.is_transient() => sleep(RETRY_PAUSE).await,
                found => return found.ok().flatten(),
            }
        }
    }

    /// Asks systemd to start a unit, and reports it if systemd accepts that.
    async fn queue_start(
        &self,
        version: &Version,
        in_memory: &BTreeSet<UnitName>,
    ) -> Result<Queued, SystemdError> {
        let names = &version.spec.names;
        tracing::info!(unit = %names.record, "starting unit");
        self.agent.counters.starts.fetch_add(1, Relaxed);
        let requested_at = SystemTime::now();
        let start = if in_memory.contains(&names.systemd) {
            self.agent.systemd.start(&names.systemd)
        } else {
            self.agent.systemd.start_unknown(&names.systemd)
        };
        let queued = start.await?;
        let marked = self
            .agent
            .files
            .mark_launched_at(&names.record, requested_at);
        self.report(
            &names.record,
            UnitEvent::StartQueued(marked.map_err(Failure::from)),
        );
        Ok(queued)
    }

    /// Reports how a start ends. If its result is lost with the connection, systemd may still have
    /// the job. Otherwise the journal has its result.
    async fn follow_start(&self, version: &Version, queued: Queued) {
        let (systemd, names) = (self.agent.systemd(), &version.spec.names);
        let since = self.agent.files.marked_at(&names.record);
        let mut result = systemd.start_outcome(&names.systemd, queued).await;
        while result == JobResult::Lost {
            let queued = match self.find_job(&names.systemd).await {
                Some(queued) => queued,
                None => match systemd.logged_start(&names.systemd, since).await {
                    Ok(Some(result)) => Queued::ended(result),
                    Ok(None) => break,
                    Err(JournalBusy) => continue,
                },
            };
            result = systemd
                .start_outcome(&names.systemd, queued.requested_at(since))
                .await;
        }
        let result = match result {
            JobResult::Done => StartResult::Succeeded,
            JobResult::Failed(reason) => StartResult::Failed(reason),
            JobResult::Canceled | JobResult::Skipped | JobResult::Lost => StartResult::Inconclusive,
        };
        self.report(&names.record, UnitEvent::StartEnded(result));
    }

    fn report(&self, name: &UnitName, event: UnitEvent) {
        // ignore a failure: the driver may have ended
        let _ = self
            .results
            .send(TaskResult::of_units([(name.clone(), event)]));
    }
}

/// Runs the `ExecReload=` of a unit, and waits for its end.
pub(crate) async fn reload_unit(systemd: &dyn Systemd, version: &Version) -> TaskResult {
    let (names, requested_at) = (&version.spec.names, SystemTime::now());
    tracing::info!(unit = %names.record, "reloading unit");
    let result = match systemd.reload_unit(&names.systemd).await {
        Ok(queued) => match queued.result().await {
            JobResult::Done => Ok(()),
            result => {
                let line = systemd.explain_failure(&names.systemd, requested_at).await;
                Err(line.unwrap_or_else(|| format!("the result of systemd's job is \"{result}\"")))
            }
        },
        // blame the unit file only after systemd has refused, because a drop-in of the machine may
        // have the command
        Err(error) if !error.is_transient() && !can_reload(&version.file) => {
            Err("the unit has no ExecReload=".to_owned())
        }
        Err(error) => Err(with_causes(&error)),
    };
    if let Err(reason) = &result {
        tracing::warn!(unit = %names.record, reason, "reload failed");
    }
    TaskResult::of_units([(names.record.clone(), UnitEvent::ReloadEnded(result))])
}

/// Whether systemd has refused a job because of an ordering cycle with the rest of its batch. Such
/// a job is requested again after the others have ended.
fn is_cycle(job: &Result<Queued, SystemdError>) -> bool {
    job.as_ref().is_err_and(SystemdError::is_cycle)
}

/// Whether a unit may be ordered relative to another unit of the cluster. systemd and podman add such
/// dependencies to all units except ordinary services.
fn may_ask_for_order(version: &Version) -> bool {
    let spec = &version.spec;
    let is_network = |unit: &UnitName| NETWORK_TARGETS.contains(&unit.as_str());
    spec.names.systemd.unit_type() != UnitType::Service
        || spec.requirements.is_quadlet
        || !spec.before.is_empty()
        || !spec.after.iter().all(is_network)
}

fn is_trigger(version: &Version) -> bool {
    version.spec.kind.activated_unit().is_some()
}

/// Runs futures concurrently. They are first polled in their order.
async fn run_all(futures: impl Iterator<Item = impl Future<Output = ()>>) {
    FuturesUnordered::from_iter(futures).collect::<()>().await;
}
