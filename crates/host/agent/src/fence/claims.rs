//! Claims fenced units before they start, and releases the claims when they are down.

use std::time::Duration;

use agent_plan::{Failure, Version, Wait};
use model::Assignment;
use model::fence::{max_stop_time, stopped_after};
use records::ClaimOutcome;
use systemd::Systemd;
use unitfile::{UnitFile, UnitName};

use super::Fence;
use crate::failure::with_causes;
use crate::fence::{claim_backoff, unaware_of_rollback};

impl<S: Systemd> Fence<S> {
    /// Claims a fenced unit that is about to start, and binds it to the lease.
    pub(crate) async fn claim_before_start(
        &self,
        version: &Version,
        assignment: &Assignment,
    ) -> Result<(), Failure> {
        let (name, file) = (&version.spec.names.record, &*version.file);
        let _change = self.change.lock().await;
        let was_claimed = self.files.has_token(name);
        let token = self.claim(name, file, Some(assignment), false).await?;
        if !was_claimed && self.may_run_elsewhere_after_rollback(name, file) {
            return Err(Wait::ClaimAfterRollback.into());
        }
        self.arm_lease_timer().await?;
        if self.files.write_token(name, file, token)? {
            self.files_changed();
        }
        Ok(())
    }

    /// Claims a unit and returns its fencing token. `renew` replaces a malformed claim.
    pub(super) async fn claim(
        &self,
        name: &UnitName,
        file: &UnitFile,
        assignment: Option<&Assignment>,
        renew: bool,
    ) -> Result<i64, Failure> {
        let stop_time =
            max_stop_time(name, file).map_err(|error| Failure::permanent(error.to_string()))?;
        let membership = self.membership()?;
        self.lock().releasing.remove(name);
        let stopped_after = stopped_after(membership.ttl, stop_time);
        let outcome = membership.claim(name, assignment, stopped_after, renew);
        match outcome.await {
            Ok(ClaimOutcome::Held(token)) => {
                self.lock().claimed.insert(name.clone());
                Ok(token)
            }
            Ok(ClaimOutcome::HeldBy(machine)) => Err(Wait::Claim(machine).into()),
            Ok(ClaimOutcome::Malformed(key)) => Err(Failure::transient(format!(
                "malformed claim {key}; delete it once the unit runs nowhere (Fence=)"
            ))),
            Ok(ClaimOutcome::NotAssigned) => Err(Wait::Reassigned.into()),
            Err(error) => Err(Failure::transient(with_causes(&error))),
        }
    }

    /// Whether another machine may be running a unit although etcd has no claim: after a rollback,
    /// that machine needs time to notice it and to stop the unit.
    fn may_run_elsewhere_after_rollback(&self, name: &UnitName, file: &UnitFile) -> bool {
        let (Some(rollback), Ok(membership)) = (self.registry.last_rollback(), self.membership())
        else {
            return false;
        };
        let lease = unaware_of_rollback(membership.ttl);
        let stop_time = max_stop_time(name, file).unwrap_or(Duration::MAX);
        rollback.elapsed() < lease.saturating_add(stopped_after(lease, stop_time))
    }

    /// Releases the claim on a unit that is down. Repeats that until etcd answers.
    pub(crate) async fn release_claim(&self, name: &UnitName) {
        {
            let mut state = self.lock();
            if !state.claimed.remove(name) {
                return;
            }
            state.releasing.insert(name.clone());
        }
        let mut backoff = claim_backoff();
        while let Err(failure) = self.try_release_claim(name).await {
            tracing::warn!(unit = %name, problem = failure.problem, "cannot release claim of fenced unit yet");
            self.registry.back_off(&mut backoff).await;
        }
    }

    async fn try_release_claim(&self, name: &UnitName) -> Result<(), Failure> {
        let _change = self.change.lock().await;
        let was_claimed_again = !self.lock().releasing.contains(name);
        if was_claimed_again {
            return Ok(());
        }
        self.files.remove_token(name)?;
        self.membership()?
            .release(name)
            .await
            .map_err(|error| Failure::transient(with_causes(&error)))?;
        self.lock().releasing.remove(name);
        Ok(())
    }
}
