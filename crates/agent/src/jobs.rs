//! Starts and stops units.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

use fleet::ActiveState;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use systemd::{Job, JobResult, Status, Systemd, SystemdError};
use tokio::sync::mpsc::UnboundedSender;
use unitfile::{UnitName, UnitType};

use crate::counters::Counters;
use crate::failure::{Failure, with_causes};
use crate::runs::RunObserver;
use crate::task_result::TaskResult;
use crate::unit_files::UnitFiles;

/// Queues start and stop jobs in systemd, and keeps the launch marks of their units.
pub(crate) struct Jobs<'a, S> {
    pub(crate) systemd: &'a S,
    pub(crate) files: &'a UnitFiles,
    pub(crate) runs: &'a RunObserver,
    pub(crate) counters: &'a Counters,
}

impl<S: Systemd> Jobs<'_, S> {
    /// Stops units concurrently, and calls `report` for each.
    ///
    /// Sockets, timers and paths are stopped before all others, so that they do not start their
    /// services again. The units in `triggered` may be up again right after their stop.
    pub(crate) async fn stop_units(
        &self,
        names: Vec<UnitName>,
        triggered: &BTreeSet<UnitName>,
        mut report: impl FnMut(UnitName, Result<Status, Failure>),
    ) {
        for name in &names {
            // if this process ends first, the next agent must know that the unit was stopped
            if let Err(error) = self.files.mark_stopping(name) {
                tracing::warn!(unit = %name, error = %with_causes(&error), "cannot write launch mark");
            }
        }
        // a stop lets systemd forget a job that has just ended
        self.runs.observe(self.systemd, self.files, &names).await;
        let is_trigger = |name: &UnitName| matches!(name.suffix(), "socket" | "timer" | "path");
        let (triggers, others): (Vec<_>, Vec<_>) = names.into_iter().partition(is_trigger);
        let trigger_jobs = join_all(triggers.iter().map(|name| self.systemd.stop(name))).await;
        let mut stops = FuturesUnordered::new();
        for (name, job) in triggers.into_iter().zip(trigger_jobs) {
            stops.push(self.stop_unit(name, Some(job), false));
        }
        for name in others {
            let is_triggered = triggered.contains(&name);
            stops.push(self.stop_unit(name, None, is_triggered));
        }
        while let Some((name, result)) = stops.next().await {
            report(name, result);
        }
    }

    /// Stops a unit, unless its stop job is queued already, and waits until it is down.
    async fn stop_unit(
        &self,
        name: UnitName,
        queued_job: Option<Result<Job, SystemdError>>,
        is_triggered: bool,
    ) -> (UnitName, Result<Status, Failure>) {
        tracing::info!(unit = %name, "stopping unit");
        self.counters.stops.fetch_add(1, Relaxed);
        let requested_at = SystemTime::now();
        let job = match queued_job {
            Some(job) => job,
            None => self.systemd.stop(&name).await,
        };
        let mut stopped = self.wait_until_down(&name, job, is_triggered).await;
        // such as "umount: /srv: target is busy."
        if let Err(failure) = &mut stopped
            && let Some(line) = self.systemd.explain_failure(&name, requested_at).await
        {
            failure.problem = format!("{}: {line}", failure.problem);
        }
        let unit = std::slice::from_ref(&name);
        self.runs.observe(self.systemd, self.files, unit).await;
        (name, stopped)
    }

    async fn wait_until_down(
        &self,
        name: &UnitName,
        job: Result<Job, SystemdError>,
        is_triggered: bool,
    ) -> Result<Status, Failure> {
        let stop_failed = |error| Failure::of_systemd("stop", &error);
        let result = job.map_err(stop_failed)?.result().await;
        let status = self.systemd.status(std::slice::from_ref(name)).await;
        match status.map_err(stop_failed)?.remove(name) {
            Some(status) if !status.is_up() || is_triggered && result == JobResult::Done => {
                self.files.remove_launch_mark(name)?;
                Ok(status)
            }
            _ => Err(Failure::transient(format!(
                "the unit is still active after its stop job (result: {result})"
            ))),
        }
    }

    /// Starts a unit, and reports when its job was queued and when it has ended.
    pub(crate) async fn start_unit(&self, name: UnitName, results: UnboundedSender<TaskResult>) {
        let interrupted = self.stop_service_of_socket(&name).await;
        // the reconciler may have ended, so the results of `send` are ignored
        match self.queue_start(&name).await {
            Ok(job) => {
                let marked = self.files.mark_launched(&name).map_err(Failure::from);
                let _ = results.send(TaskResult::StartQueued(name.clone(), marked));
                let outcome = self.systemd.start_outcome(&name, job).await;
                let _ = results.send(TaskResult::StartEnded(name, outcome));
            }
            Err(failure) => drop(results.send(TaskResult::StartQueued(name, Err(failure)))),
        }
        if let Some(service) = interrupted
            && let Err(Failure { problem, .. }) = self.queue_start(&service).await
        {
            tracing::warn!(unit = %service, problem, "cannot start service again with its socket");
        }
    }

    /// Stops the service of a socket that is down: systemd refuses to start a socket while its service
    /// runs. Returns the service unless it was stopping anyway.
    async fn stop_service_of_socket(&self, socket: &UnitName) -> Option<UnitName> {
        if socket.unit_type() != UnitType::Socket {
            return None;
        }
        let service = self.files.activated_unit(socket)?;
        if !self.files.is_managed(&service) {
            return None;
        }
        let status = self
            .systemd
            .status(&[socket.clone(), service.clone()])
            .await
            .ok()?;
        let state = status.get(&service)?.active_state();
        let is_in_the_way = matches!(state, ActiveState::Active | ActiveState::Deactivating);
        if status.get(socket)?.is_up() || !is_in_the_way {
            return None;
        }
        tracing::info!(unit = %service, %socket, "stopping service until its socket has started");
        self.systemd.stop(&service).await.ok()?.result().await;
        (state == ActiveState::Active).then_some(service)
    }

    /// Starts a unit while no reconciler runs, and does not wait for the result.
    pub(crate) async fn start_unattended(&self, name: &UnitName) -> Result<(), Failure> {
        self.queue_start(name).await?;
        // the unit runs all the same
        if let Err(error) = self.files.mark_launched(name) {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot write launch mark");
        }
        Ok(())
    }

    async fn queue_start(&self, name: &UnitName) -> Result<Job, Failure> {
        tracing::info!(unit = %name, "starting unit");
        self.counters.starts.fetch_add(1, Relaxed);
        self.systemd
            .start(name)
            .await
            .map_err(|error| Failure::of_systemd("start", &error))
    }
}
