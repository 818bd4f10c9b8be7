//! Keeps the timer armed with which systemd stops the fenced units when the machine's lease ends.

use std::time::Duration;

use agent_plan::Failure;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::Fence;
use crate::failure::systemd_failure;
use crate::task_result::TaskResult;
use crate::unit_files::FileError;

/// Pause after the timer could not be armed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Fence {
    /// Re-arms the timer at each renewal of the lease, while this machine has claims. Never
    /// returns.
    pub(crate) async fn keep_lease_timer_armed(&self, results: mpsc::UnboundedSender<TaskResult>) {
        let Some(mut memberships) = self.claims.memberships() else {
            return std::future::pending().await;
        };
        loop {
            let mut renewals = memberships.borrow_and_update().renewals();
            tokio::select! {
                () = self.follow_renewals(&mut renewals, &results) => {}
                // a machine that leaves keeps its last membership
                Ok(()) = memberships.changed() => {}
            }
        }
    }

    async fn follow_renewals(
        &self,
        renewals: &mut watch::Receiver<Instant>,
        results: &mpsc::UnboundedSender<TaskResult>,
    ) {
        loop {
            renewals.borrow_and_update();
            let mut logged_problem = String::new();
            while let Err(failure) = self.rearm_lease_timer(results).await {
                let problem = failure.problem;
                if problem != logged_problem {
                    tracing::warn!(problem, "cannot extend the runtime of fenced units");
                    logged_problem = problem;
                }
                tokio::select! {
                    () = sleep(RETRY_PAUSE) => {}
                    Ok(()) = renewals.changed() => {}
                }
            }
            if renewals.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    async fn rearm_lease_timer(
        &self,
        results: &mpsc::UnboundedSender<TaskResult>,
    ) -> Result<(), Failure> {
        if !self.claims.has_fenced_units() {
            return Ok(());
        }
        let _change = self.change.lock().await;
        self.arm_lease_timer().await?;
        if self.state.lock().lease_expired {
            // wakes the reconciler, which may have ended
            let _ = results.send(TaskResult::Observed(Vec::new()));
        }
        Ok(())
    }

    /// Sets the timer to the end of the lease, and notes whether the previous timer has elapsed.
    pub(super) async fn arm_lease_timer(&self) -> Result<(), Failure> {
        let not_renewed = || Failure::transient("this machine's lease is not being renewed");
        let membership = self.claims.membership()?;
        let lease_end = *membership.renewals().borrow() + membership.ttl;
        let previous = self.state.lock().armed_until;
        if lease_end <= Instant::now() {
            return Err(not_renewed());
        }
        if previous == Some(lease_end) {
            return Ok(());
        }
        self.write_lease_units()?;
        let may_have_elapsed = previous.is_none_or(|end| end <= Instant::now());
        if may_have_elapsed {
            // systemd reports an elapsed timer once, and this process may die before it has
            // restarted the units
            self.files.mark_lease_expired()?;
        }
        let has_elapsed = self
            .systemd
            .arm_lease_timer(lease_end)
            .await
            .map_err(|error| systemd_failure("fence", &error))?;
        let mut state = self.state.lock();
        state.armed_until = Some(lease_end);
        state.lease_expired |= has_elapsed;
        if lease_end <= Instant::now() {
            return Err(not_renewed());
        }
        if may_have_elapsed && !state.lease_expired {
            self.files.remove_lease_expired_mark()?;
        }
        Ok(())
    }

    /// Writes the units of the lease if a file was added to or removed from their directory.
    fn write_lease_units(&self) -> Result<(), FileError> {
        let changed_at = self.files.lease_units_directory_changed_at();
        if changed_at.is_none() || self.state.lock().lease_units_checked != changed_at {
            if self.files.write_lease_units()? {
                self.files_changed();
            }
            self.state.lock().lease_units_checked = changed_at;
        }
        Ok(())
    }
}
