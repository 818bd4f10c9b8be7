//! Publishes the end of the machine's lease for the guard, and keeps the guard running.
//!
//! The guard is the service of the crate `fence-guard`. A *resource* is a fenced unit or a
//! replicated volume: fleetd grants it by writing a file, and the guard stops or pauses it when the
//! lease ends.

use std::sync::Weak;
use std::time::Duration;

use agent_plan::Failure;
use fence_guard::{Resource, SERVICE};
use model::ActiveState;
use records::Membership;
use systemd::JobResult;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

use super::{Fence, FenceState};
use crate::failure::systemd_failure;

/// How often fleetd checks that the guard is running.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Fence {
    /// Revokes all resources, and tells the guard that the lease ends now. Call this before the
    /// machine gives its lease up.
    pub fn end_lease(&self) {
        let (mut state, now) = (self.state.lock(), self.systemd.uptime());
        state.has_left = true;
        if !self.needs_guard(&mut state) {
            return;
        }
        // revoke explicitly: the end of the lease alone would only pause the writers of volumes,
        // and they would stay paused forever
        state.resources.iter().for_each(|open| self.revoke(open));
        if let Err(error) = self.guard.renew_lease(now, now) {
            tracing::warn!(%error, "cannot tell the guard that the lease ends");
        }
    }

    /// Grants a resource with `write`, under a valid lease and a running guard.
    pub(super) async fn grant(
        &self,
        resource: Resource,
        membership: &Membership,
        write: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.publish(&self.state.lock())?;
        // also check the lease of the membership that made the claim, which may not be the latest
        // membership
        time_left(membership)?;
        if self.guard.is_revoked(&resource) {
            return Err(Failure::transient(
                "it is being stopped, because the machine's lease was not renewed in time",
            ));
        }
        self.note_ended(&mut self.state.lock());
        write()?;
        self.state.lock().resources.insert(resource);
        self.start_guard().await
    }

    /// Makes the guard end a resource.
    pub(super) fn revoke(&self, resource: &Resource) {
        if let Err(error) = self.guard.revoke(resource, self.systemd.uptime()) {
            tracing::warn!(%resource, %error, "cannot tell the guard to end a resource");
        }
    }

    /// Lets a paused resource continue. The records must have given it to this machine during
    /// `membership`.
    pub(super) fn confirm(
        &self,
        resource: &Resource,
        membership: &Membership,
    ) -> Result<(), Failure> {
        self.publish(&self.state.lock())?;
        let until = self.systemd.uptime() + time_left(membership)?;
        let confirmed = self.guard.confirm(resource, until);
        confirmed.map_err(|error| self.write_failure(&error))
    }

    /// Moves the resources that are neither granted nor being revoked to `state.ended`.
    fn note_ended(&self, state: &mut FenceState) {
        let has_ended = |resource: &Resource| {
            !self.guard.is_granted(resource) && !self.guard.is_revoked(resource)
        };
        let (mut ended, present) = std::mem::take(&mut state.resources)
            .into_iter()
            .partition(has_ended);
        state.resources = present;
        state.ended.append(&mut ended);
    }

    fn needs_guard(&self, state: &mut FenceState) -> bool {
        self.note_ended(state);
        !state.resources.is_empty()
    }

    /// Writes the end of the lease. The lock of `state` keeps the writes in order.
    fn publish(&self, state: &FenceState) -> Result<(), Failure> {
        if state.has_left {
            return Err(Failure::transient("this machine has left the cluster"));
        }
        // read the clock before the remaining time, so that a delay in between can only shorten the
        // lease
        let now = self.systemd.uptime();
        let end = now + time_left(&self.claims.membership()?)?;
        self.guard
            .renew_lease(end, now)
            .map_err(|error| self.write_failure(&error))
    }

    pub(super) fn write_failure(&self, error: &std::io::Error) -> Failure {
        Failure::transient(format!(
            "cannot write to {}: {error}",
            self.guard.directory().display()
        ))
    }

    /// Starts the guard if it has something to guard, and restarts a guard of another release.
    pub(crate) async fn check_guard(&self) {
        if self.needs_guard(&mut self.state.lock())
            && let Err(failure) = self.start_guard().await
        {
            tracing::debug!(problem = failure.problem, "cannot check the guard");
        }
    }

    /// Writes the guard's unit file and makes sure that the guard runs. A running guard is
    /// restarted if the file has changed.
    async fn start_guard(&self) -> Result<(), Failure> {
        let service =
            UnitName::parse(SERVICE).map_err(|error| Failure::permanent(error.to_string()))?;
        let failed = |error| systemd_failure("fence", &error);
        let has_changed = self.files.write_guard_service()?;
        self.state.lock().is_guard_outdated |= has_changed;
        let status = self
            .systemd
            .status(std::slice::from_ref(&service))
            .await
            .map_err(failed)?;
        let is_active = status
            .values()
            .any(|status| status.active_state() == ActiveState::Active);
        let is_loaded = status.values().any(|status| status.load == "loaded");
        let must_reload = !is_loaded || (is_active && self.state.lock().is_guard_outdated);
        if must_reload {
            self.systemd.reload().await.map_err(failed)?;
            if is_active {
                // the guard refuses a restart, and systemd starts it again after a signal
                self.systemd.kill(&service).await.map_err(failed)?;
            }
        }
        self.state.lock().is_guard_outdated = false;
        if is_active && !must_reload {
            return Ok(());
        }
        match self
            .systemd
            .start(&service)
            .await
            .map_err(failed)?
            .result()
            .await
        {
            JobResult::Done => Ok(()),
            _ => Err(Failure::transient(format!(
                "{SERVICE} does not start; see \"journalctl -u {SERVICE}\""
            ))),
        }
    }
}

pub(super) fn time_left(membership: &Membership) -> Result<Duration, Failure> {
    let end = *membership.renewals().borrow() + membership.ttl;
    let left = end
        .checked_duration_since(Instant::now())
        .filter(|left| !left.is_zero());
    left.ok_or_else(|| Failure::transient("this machine's lease is not being renewed"))
}

/// Tells the guard the new end of the lease after each renewal, while it has resources to guard.
pub(super) async fn publish_renewals(
    fence: Weak<Fence>,
    mut memberships: watch::Receiver<Membership>,
) {
    loop {
        let mut renewals = memberships.borrow_and_update().renewals();
        renewals.borrow_and_update();
        if let Some(fence) = fence.upgrade() {
            let mut state = fence.state.lock();
            if fence.needs_guard(&mut state)
                && let Err(failure) = fence.publish(&state)
            {
                tracing::warn!(
                    problem = failure.problem,
                    "cannot extend the runtime of fenced units"
                );
            }
        }
        tokio::select! {
            Ok(()) = renewals.changed() => {}
            // ignore a closed channel: a machine that is leaving keeps renewing its last membership
            Ok(()) = memberships.changed() => {}
            else => return,
        }
    }
}

pub(super) async fn keep_guard_running(fence: Weak<Fence>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Some(fence) = fence.upgrade() {
            fence.check_guard().await;
        }
    }
}
