//! The loop of the guard.
//!
//! The guard takes each *resource*, a fenced unit or a replicated volume, out of use when the
//! machine's lease ends. A *paused* resource is frozen and may continue. A *revoked* one is
//! stopped, and then *closed*: no new process can use it.
//!
//! fleetd and the guard communicate through [`GuardFiles`]: the end of the lease, and a *mark* for
//! each paused or revoked resource. All times are uptimes. For example, m1 loses contact while it
//! holds a volume, and the guard pauses the writers. When contact returns, fleetd *confirms* the
//! volume if m1 still holds it, and the writers continue. If m2 has taken over, they are killed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agent_plan::guard::{Pause, Paused, Revoked, Step, decide, decide_pause};
use async_trait::async_trait;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::{GuardFiles, Resource};

/// The longest time between two rounds. The guard cannot sleep until the lease ends: fleetd may
/// end it early, and a sleep does not count the time of a suspension.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// The time between two looks at a paused or revoked resource.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);

/// The machine on which the guard runs. Only [`stop`](Self::stop) and [`lock_out`](Self::lock_out) may
/// wait for systemd.
#[async_trait]
pub trait Host: Send + Sync {
    /// See [`systemd::Systemd::uptime`].
    fn uptime(&self) -> Duration;

    /// Makes the processes of a resource stand still, and a volume read-only.
    async fn pause(&self, resource: &Resource);

    /// Keeps up a pause. Returns false if the resource is a unit that could not be paused, or has ended.
    async fn keep_paused(&self, resource: &Resource) -> bool;

    /// Undoes [`pause`](Self::pause). Returns whether that has succeeded.
    async fn resume(&self, resource: &Resource) -> bool;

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
    loop {
        let now = host.uptime();
        let lease_end = files.lease_end().unwrap_or(now);
        let mut revoked = files.revoked();
        if lease_end <= now {
            for resource in files.unconfirmed(now) {
                // `expire` marks the resource as paused or revoked; without a mark it counts as
                // revoked
                let marked = files.expire(&resource, lease_end);
                if marked.is_err() || files.is_revoked(&resource) {
                    revoked.entry(resource).or_insert(lease_end);
                }
            }
            if files.resources().is_empty() && tasks.is_empty() {
                return;
            }
        }
        for (resource, since) in files.paused().into_iter().chain(revoked) {
            if in_progress.insert(resource.clone()) {
                tasks.spawn(withhold(files.clone(), resource, since, Arc::clone(&host)));
            }
        }
        tokio::select! {
            () = sleep(lease_end.saturating_sub(now).clamp(SHORT_INTERVAL, IDLE_INTERVAL)) => {}
            Some(ended) = tasks.join_next() => {
                let resource = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                in_progress.remove(&resource);
            }
        }
    }
}

/// Keeps the machine from using a paused or revoked resource. Returns it when it has continued or ended.
///
/// Failures to change its marks are ignored: the next round tries again.
async fn withhold(
    files: GuardFiles,
    resource: Resource,
    since: Duration,
    host: Arc<dyn Host>,
) -> Resource {
    if files.is_paused(&resource) {
        if pause_until_decided(&files, &resource, &*host).await == Pause::Resume {
            let _ = files.end_pause(&resource);
            return resource;
        }
        let _ = files.revoke(&resource, since);
        // kill first, because the processes must not run again
        host.kill(&resource).await;
        if matches!(resource, Resource::Unit(_)) {
            // thaw the unit's control groups, so that its stop commands can run
            host.resume(&resource).await;
        }
        let _ = files.end_pause(&resource);
    }
    stop_and_close(&resource, since, files.stop_time(&resource), &*host).await;
    let _ = files.finish(&resource);
    resource
}

/// Pauses a resource until its processes have continued, or must be killed.
async fn pause_until_decided(files: &GuardFiles, resource: &Resource, host: &dyn Host) -> Pause {
    host.pause(resource).await;
    loop {
        let is_still = host.keep_paused(resource).await;
        let pause = decide_pause(Paused {
            is_revoked: files.is_revoked(resource),
            is_confirmed: files.is_confirmed(resource, host.uptime()),
            is_still,
        });
        match pause {
            Pause::Hold => {}
            // pause again after a failure: some processes may already run, and the confirmation may
            // end before the next attempt
            Pause::Resume if !host.resume(resource).await => host.pause(resource).await,
            Pause::Resume | Pause::Kill => return pause,
        }
        sleep(SHORT_INTERVAL).await;
    }
}

/// Stops and closes a revoked resource. Returns once it has no processes and no new process can
/// use it.
///
/// The clean stop has `stop_time`, counted from `since`. When it is complete or late, the step is
/// `Close`: new processes are locked out, and the present ones are killed until none is left.
async fn stop_and_close(
    resource: &Resource,
    since: Duration,
    stop_time: Duration,
    host: &dyn Host,
) {
    let (mut stop, mut lock_out) = (host.stop(resource), host.lock_out(resource));
    let (mut is_stopping, mut is_closed) = (true, false);
    loop {
        let elapsed = host.uptime().saturating_sub(since);
        // A search for processes can take long, and must not delay the kill. So search only where
        // the answer can change the step, and otherwise assume that processes exist.
        let has_stop_ended_in_time = !is_stopping && elapsed < stop_time;
        let is_worth_a_search = is_closed || has_stop_ended_in_time;
        let has_processes = !is_worth_a_search || host.has_processes(resource).await;
        let step = decide(Revoked {
            elapsed,
            stop_time,
            is_stopping,
            is_closed,
            has_processes,
        });
        if step == Step::Finish {
            return;
        }
        let kill_and_sleep = async {
            if step == Step::Close {
                host.kill(resource).await;
            }
            sleep(SHORT_INTERVAL).await;
        };
        tokio::select! {
            biased;
            () = &mut lock_out, if step == Step::Close && !is_closed => is_closed = true,
            () = &mut stop, if is_stopping => is_stopping = false,
            () = kill_and_sleep => {}
        }
    }
}
