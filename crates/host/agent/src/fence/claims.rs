//! Binds fenced units to the lease when they are claimed, and unbinds them when they are down.
//!
//! The *claim* is the record that reserves a unit for this machine. Writing it yields a fencing
//! *token*, which goes into a local file. Without that file, systemd cannot start the unit.
//!
//! A machine's *tenure* is the time in which it can trust its claims. It ends when the machine
//! registers again, or the records are rolled back. The claims must then be acquired again, even
//! for running units.

use agent_plan::{Claim, Failure, Subject, Wait};
use fence_guard::Resource;
use model::activity::PAUSE_REASON;
use model::{Assignment, Requirements};
use records::OwnClaim;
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
        if self.guard.is_paused(&Resource::Unit(name.clone())) {
            return Err(Failure::transient(PAUSE_REASON));
        }
        let _change = self.change.lock().await;
        let tenure = self.claims.tenure()?;
        let membership = &tenure.membership;
        let resource = Resource::Unit(name.clone());
        let has_token = self.files.has_token(name);
        let is_in_use = is_running && has_token;
        // a running unit keeps its claim and its token, even after it has lost its assignment
        let runs_under_claim = is_in_use && membership.has_claim(name).await.map_err(unanswered)?;
        let new_token = if runs_under_claim {
            None
        } else {
            let own = match self.files.read_token(name) {
                Some(token) if is_running => OwnClaim::InUse(token),
                Some(token) => OwnClaim::Idle(token),
                None => OwnClaim::None,
            };
            let written = self.claims.write(&tenure, claim, assignment, own).await;
            let is_claimed_elsewhere = matches!(
                written.as_ref().map_err(Failure::wait),
                Err(Some(Wait::Claim(_)))
            );
            if has_token && is_claimed_elsewhere {
                // let the guard stop the unit, because restored records give the claim to another
                // machine; the planner will order a stop as well
                self.revoke(&resource);
            }
            let token = written?;
            if !has_token {
                self.check_first_start(claim, &resource)?;
            }
            Some(token)
        };
        let write_token = || {
            if !is_running {
                self.require_open_volume(&version.spec.requirements)?;
            }
            if let Some(token) = new_token
                && self.files.write_token(name, &version.file, token)?
            {
                self.files_changed();
            }
            Ok(())
        };
        self.grant(resource, membership, write_token).await?;
        self.claims.confirm(claim, tenure);
        Ok(())
    }

    /// Fails while another machine may run the unit under a claim that a rollback has erased.
    ///
    /// For example, m1 runs the unit, and a backup without its claim is restored. m2 can write the
    /// claim at once, but must wait until m1 has had the time to notice that and to stop the unit.
    fn check_first_start(&self, claim: &Claim, resource: &Resource) -> Result<(), Failure> {
        if self.guard.is_reserved(resource, self.systemd.uptime()) {
            // this machine has run the unit so recently that no other may have started it yet
            return Ok(());
        }
        self.claims.check_rollback(claim)
    }

    /// Fails if the guard has closed a replicated volume of the unit. The crate `volumes` may not
    /// have noticed that yet, and still permit the start.
    fn require_open_volume(&self, requirements: &Requirements) -> Result<(), Failure> {
        let mut names = requirements.replicated_volumes().iter();
        match names.find(|name| !self.guards_volume(name)) {
            Some(name) => {
                Err(Wait::Volume(name.clone(), "opening it for writing".to_owned()).into())
            }
            None => Ok(()),
        }
    }

    /// Releases the claim on a unit that is down. Repeats that until the records answer.
    pub(crate) async fn release(&self, name: &UnitName) {
        let release = || async {
            let _change = self.change.lock().await;
            self.files.remove_token(name)?;
            self.commands.end(|spec| spec.names.record == *name).await;
            self.claims.delete(name).await
        };
        let was_held = self.claims.forget(name);
        if was_held {
            let what = format!("release the claim on {name}");
            self.claims.repeat(&what, release).await;
        }
    }

    /// Reads the claims of this machine after the agent has started, the machine has rejoined, or the
    /// records were rolled back. Repeats that until they answer.
    pub(crate) async fn recover(&self) {
        let recover = || async {
            let _change = self.change.lock().await;
            self.claims.read().await
        };
        self.claims.repeat("recover the claims", recover).await;
    }
}
