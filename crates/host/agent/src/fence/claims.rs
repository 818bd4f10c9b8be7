//! Binds fenced units to the lease when they are claimed, and unbinds them when they are down.

use agent_plan::{Claim, Failure, Subject};
use model::Assignment;
use unitfile::UnitName;

use super::Fence;
use crate::claims::unanswered;

impl Fence {
    /// Claims a fenced unit that runs or is about to start, and binds it to the lease.
    pub(crate) async fn acquire(
        &self,
        claim: &Claim,
        assignment: Option<&Assignment>,
        is_running: bool,
    ) -> Result<(), Failure> {
        let (name, Subject::Unit(version)) = (&claim.name, &claim.subject) else {
            return Err(Failure::permanent("only a unit can be fenced"));
        };
        let _change = self.change.lock().await;
        let (tenure, has_token) = (self.claims.tenure()?, self.files.has_token(name));
        let is_in_use = is_running && has_token;
        // a unit that runs keeps its token, and its claim outlasts its assignment
        let membership = &tenure.membership;
        if is_in_use && membership.has_claim(name).await.map_err(unanswered)? {
            self.arm_lease_timer().await?;
        } else {
            let written = self.claims.write(&tenure, claim, assignment, is_in_use);
            let token = written.await?;
            if !has_token {
                self.claims.check_rollback(claim)?;
            }
            self.arm_lease_timer().await?;
            if self.files.write_token(name, &version.file, token)? {
                self.files_changed();
            }
        }
        self.claims.confirm(claim, tenure);
        Ok(())
    }

    /// Releases the claim on a unit that is down. Repeats that until the records answer.
    pub(crate) async fn release(&self, name: &UnitName) {
        let release = || async {
            let _change = self.change.lock().await;
            self.files.remove_token(name)?;
            self.claims.delete(name).await
        };
        if self.claims.forget(name) {
            let what = format!("release the claim on {name}");
            self.claims.repeat(&what, release).await;
        }
    }

    /// Reads the claims of this machine after the agent has started, the machine has rejoined, or the
    /// records were rolled back. Repeats that until they answer.
    ///
    /// If fleetd `has_started` fenced units, the timer tells whether the lease has stopped them.
    pub(crate) async fn recover(&self, has_started: bool) {
        let recover = || async {
            let _change = self.change.lock().await;
            self.claims.read().await?;
            if has_started || self.claims.has_fenced_units() {
                self.arm_lease_timer().await?;
            }
            Ok(())
        };
        self.claims.repeat("recover the claims", recover).await;
    }
}
