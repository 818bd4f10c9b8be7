//! Starts and stops units.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use systemd::{Job, Status, Systemd, SystemdError};
use tokio::sync::mpsc::UnboundedSender;
use unitfile::UnitName;

use crate::agent::Agent;
use crate::failure::{Failure, with_causes};
use crate::task_result::TaskResult;

/// Stops units concurrently, and calls `report` for each.
///
/// Sockets, timers and paths are stopped before all others, so that they do not start their
/// services again.
pub(crate) async fn stop_units<S: Systemd>(
    agent: &Agent<S>,
    names: Vec<UnitName>,
    mut report: impl FnMut(UnitName, Result<Status, Failure>),
) {
    for name in &names {
        // if this process ends first, the next agent must know that the unit was stopped
        if let Err(error) = agent.files.mark_stopping(name) {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot write launch mark");
        }
    }
    // a stop lets systemd forget a job that has just ended
    agent
        .runs
        .observe(agent.systemd(), &agent.files, &names)
        .await;
    let is_trigger = |name: &UnitName| matches!(name.suffix(), "socket" | "timer" | "path");
    let (triggers, others): (Vec<_>, Vec<_>) = names.into_iter().partition(is_trigger);
    let trigger_jobs = join_all(triggers.iter().map(|name| agent.systemd.stop(name))).await;
    let mut stops = FuturesUnordered::new();
    for (name, job) in triggers.into_iter().zip(trigger_jobs) {
        stops.push(stop_unit(agent, name, Some(job)));
    }
    for name in others {
        stops.push(stop_unit(agent, name, None));
    }
    while let Some((name, result)) = stops.next().await {
        report(name, result);
    }
}

/// Stops a unit, unless its stop job is queued already, and waits until it is down.
async fn stop_unit<S: Systemd>(
    agent: &Agent<S>,
    name: UnitName,
    queued_job: Option<Result<Job, SystemdError>>,
) -> (UnitName, Result<Status, Failure>) {
    tracing::info!(unit = %name, "stopping unit");
    agent.counters.stops.fetch_add(1, Relaxed);
    let job = match queued_job {
        Some(job) => job,
        None => agent.systemd.stop(&name).await,
    };
    let stopped = wait_until_down(agent, &name, job).await;
    let unit = std::slice::from_ref(&name);
    agent
        .runs
        .observe(agent.systemd(), &agent.files, unit)
        .await;
    (name, stopped)
}

async fn wait_until_down<S: Systemd>(
    agent: &Agent<S>,
    name: &UnitName,
    job: Result<Job, SystemdError>,
) -> Result<Status, Failure> {
    let stop_failed = |error| Failure::of_systemd("stop", &error);
    let result = job.map_err(stop_failed)?.result().await;
    let status = agent.systemd.status(std::slice::from_ref(name)).await;
    match status.map_err(stop_failed)?.remove(name) {
        Some(status) if !status.is_up() => {
            agent.files.remove_launch_mark(name)?;
            Ok(status)
        }
        _ => Err(Failure::transient(format!(
            "the unit is still active after its stop job (result: {result})"
        ))),
    }
}

/// Starts a unit, and reports when its job was queued and when it has ended.
pub(crate) async fn start_unit<S: Systemd>(
    agent: Arc<Agent<S>>,
    name: UnitName,
    results: UnboundedSender<TaskResult>,
) {
    tracing::info!(unit = %name, "starting unit");
    agent.counters.starts.fetch_add(1, Relaxed);
    // the reconciler may have ended, so the results of `send` are ignored
    match agent.systemd.start(&name).await {
        Ok(job) => {
            let marked = agent.files.mark_launched(&name).map_err(Failure::from);
            let _ = results.send(TaskResult::StartQueued(name.clone(), marked));
            let outcome = agent.systemd.start_outcome(&name, job).await;
            let _ = results.send(TaskResult::StartEnded(name, outcome));
        }
        Err(error) => {
            let failure = Failure::of_systemd("start", &error);
            let _ = results.send(TaskResult::StartQueued(name, Err(failure)));
        }
    }
}
