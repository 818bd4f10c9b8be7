//! The loop of the guard.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agent_plan::guard::{Revoked, Step, decide};
use async_trait::async_trait;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::{GuardFiles, Resource};

/// The longest pause between two rounds. The guard cannot sleep until the lease ends: fleetd may
/// end it early, and a sleep does not count the time of a suspension.
const IDLE_PAUSE: Duration = Duration::from_millis(500);

/// The pause between two looks at a revoked resource.
const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// The machine on which the guard runs. [`has_processes`](Self::has_processes) and
/// [`kill`](Self::kill) must not wait for systemd.
#[async_trait]
pub trait Host: Send + Sync {
    /// See [`systemd::Systemd::uptime`].
    fn uptime(&self) -> Duration;

    /// The uptime at which systemd has started; none if it does not answer soon.
    async fn systemd_start(&self) -> Option<Duration>;

    /// Stops the processes of a resource cleanly. Returns when that has succeeded or failed.
    async fn stop(&self, resource: &Resource);

    /// Whether a resource has processes.
    async fn has_processes(&self, resource: &Resource) -> bool;

    /// Keeps new processes from using a resource.
    async fn lock_out(&self, resource: &Resource);

    /// Kills the processes of a resource.
    async fn kill(&self, resource: &Resource);
}

/// Runs until the lease has ended, and nothing is left to guard.
#[boxed::future]
pub async fn watch(files: GuardFiles, host: Arc<dyn Host>) {
    let (mut tasks, mut in_progress) = (JoinSet::new(), BTreeSet::new());
    let (mut systemd_start, mut earlier_end) = (None, None);
    loop {
        if let Some(timer) = files.earlier_timer() {
            if systemd_start.is_none() {
                systemd_start = host.systemd_start().await;
            }
            earlier_end = systemd_start.map(|start| start + timer);
        }
        let now = host.uptime();
        let lease_end = files.lease_end().max(earlier_end).unwrap_or(now);
        let mut revoked = files.revoked();
        if lease_end <= now {
            for resource in files.resources() {
                // ignore a failed write: the resource must end in any case
                let _ = files.revoke(&resource, lease_end);
                revoked.entry(resource).or_insert(lease_end);
            }
            if revoked.is_empty() && tasks.is_empty() {
                return;
            }
        }
        for (resource, since) in revoked {
            if in_progress.insert(resource.clone()) {
                let stop_time = files.stop_time(&resource);
                tasks.spawn(end(resource, since, stop_time, Arc::clone(&host)));
            }
        }
        tokio::select! {
            () = sleep(lease_end.saturating_sub(now).clamp(SHORT_PAUSE, IDLE_PAUSE)) => {}
            Some(ended) = tasks.join_next() => {
                let resource = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                // ignore a failure: the next round tries again
                let _ = files.finish(&resource);
                in_progress.remove(&resource);
            }
        }
    }
}

/// Stops and closes a revoked resource. Returns it once it has no processes and no new process can
/// use it.
async fn end(
    resource: Resource,
    since: Duration,
    stop_time: Duration,
    host: Arc<dyn Host>,
) -> Resource {
    let (mut stop, mut lock_out) = (host.stop(&resource), host.lock_out(&resource));
    let (mut is_stopping, mut is_closed) = (true, false);
    loop {
        let elapsed = host.uptime().saturating_sub(since);
        // do not search for processes between the deadline and the kill, because a search can take
        // long
        let is_worth_a_search = is_closed || (!is_stopping && elapsed < stop_time);
        let has_processes = !is_worth_a_search || host.has_processes(&resource).await;
        let step = decide(Revoked {
            elapsed,
            stop_time,
            is_stopping,
            is_closed,
            has_processes,
        });
        if step == Step::Finish {
            return resource.clone();
        }
        let kill_and_pause = async {
            if step == Step::Close {
                host.kill(&resource).await;
            }
            sleep(SHORT_PAUSE).await;
        };
        tokio::select! {
            biased;
            () = &mut lock_out, if step == Step::Close && !is_closed => is_closed = true,
            () = &mut stop, if is_stopping => is_stopping = false,
            () = kill_and_pause => {}
        }
    }
}
