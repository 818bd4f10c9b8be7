//! The claims of this machine in the cluster's records, on fenced units and on addresses.
//!
//! The planner decides when to acquire and release a claim. `fence` and `addresses` bind its subject to
//! the machine's lease.
//!
//! A *claim* is a record that reserves its *subject*, a fenced unit or an address, for one machine.
//! A *rollback* means that the store was restored to an earlier state, which may lack claims that
//! are still in use.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_plan::{Claim, Failure, Subject, Wait};
use model::Assignment;
use model::address::address_of_service;
use parking_lot::Mutex;
use records::{Backoff, ClaimOutcome, Membership, OwnClaim, Registry};
use tokio::sync::watch;
use tokio::time::Instant;
use unitfile::UnitName;

use crate::failure::with_causes;

/// Every machine that is connected to the store has noticed a rollback after this time.
pub const ROLLBACK_NOTICED_AFTER: Duration = Duration::from_secs(15);

/// The claims that this machine has, by their names in the records.
#[derive(Debug)]
pub(crate) struct Claims {
    registry: Registry,
    state: Mutex<ClaimsState>,
}

#[derive(Debug, Default)]
struct ClaimsState {
    memberships: Option<watch::Receiver<Membership>>,
    /// None for a claim that this agent has not confirmed.
    held: BTreeMap<UnitName, Option<Confirmed>>,
}

/// A claim whose unit or address is bound to the machine's lease.
#[derive(Debug)]
struct Confirmed {
    claim: Claim,
    tenure: Tenure,
}

/// The time in which a claim is certain: until the machine joins again, or the records are rolled back.
#[derive(Debug, Clone)]
pub(crate) struct Tenure {
    pub(crate) membership: Membership,
    rollback: Option<Instant>,
}

impl Claims {
    pub(crate) fn new(registry: Registry) -> Self {
        let state = Mutex::default();
        Claims { registry, state }
    }

    /// Begins a run of the agent, which confirms all claims again.
    pub(crate) fn follow(&self, memberships: watch::Receiver<Membership>) {
        let mut state = self.state.lock();
        state.memberships = Some(memberships);
        state
            .held
            .values_mut()
            .for_each(|confirmed| *confirmed = None);
    }

    pub(crate) fn memberships(&self) -> Option<watch::Receiver<Membership>> {
        self.state.lock().memberships.clone()
    }

    pub(crate) fn membership(&self) -> Result<Membership, Failure> {
        let membership = self.memberships().map(|receiver| receiver.borrow().clone());
        membership.ok_or_else(|| Failure::transient("this machine is not a member of the cluster"))
    }

    /// Returns the present tenure. Get it before the request whose result it is to cover.
    pub(crate) fn tenure(&self) -> Result<Tenure, Failure> {
        Ok(Tenure {
            rollback: self.registry.last_rollback(),
            membership: self.membership()?,
        })
    }

    pub(crate) fn is_current(&self, tenure: &Tenure) -> bool {
        self.is_current_in(&self.state.lock(), tenure)
    }

    fn is_current_in(&self, state: &ClaimsState, tenure: &Tenure) -> bool {
        let key = |membership: &Membership| (membership.lease, membership.generation);
        let present = state
            .memberships
            .as_ref()
            .map(|receiver| key(&receiver.borrow()));
        present == Some(key(&tenure.membership)) && tenure.rollback == self.registry.last_rollback()
    }

    /// Returns all claims, with the details of those that are confirmed.
    pub(crate) fn held(&self) -> BTreeMap<UnitName, Option<Claim>> {
        let state = self.state.lock();
        let held = state.held.iter().map(|(name, confirmed)| {
            let current = confirmed
                .as_ref()
                .filter(|it| self.is_current_in(&state, &it.tenure));
            (name.clone(), current.map(|it| it.claim.clone()))
        });
        held.collect()
    }

    pub(crate) fn holds(&self, name: &UnitName) -> bool {
        self.state.lock().held.contains_key(name)
    }

    pub(crate) fn has_fenced_units(&self) -> bool {
        let state = self.state.lock();
        state
            .held
            .keys()
            .any(|name| address_of_service(name).is_none())
    }

    /// Reads which claims the records have for this boot of the machine. An address stays until the
    /// planner releases it, because the machine may still have it.
    pub(crate) async fn read(&self) -> Result<(), Failure> {
        let recorded = self.membership()?.claims().await.map_err(unanswered)?;
        let held = &mut self.state.lock().held;
        held.retain(|name, _| recorded.contains_key(name) || address_of_service(name).is_some());
        for name in recorded.into_keys() {
            held.entry(name).or_default();
        }
        Ok(())
    }

    /// Writes a claim, and returns its fencing token.
    pub(crate) async fn write(
        &self,
        tenure: &Tenure,
        claim: &Claim,
        assignment: Option<&Assignment>,
        own: OwnClaim,
    ) -> Result<i64, Failure> {
        let (membership, Claim { name, unit, .. }) = (&tenure.membership, claim);
        let limit = claim.gone_after(membership.ttl)?;
        let outcome = match claim.subject {
            Subject::Unit(_) => membership.claim(unit, assignment, limit, own).await,
            Subject::Address { .. } => {
                let claimed = membership.claim_address(name, unit, assignment, limit);
                claimed.await
            }
        };
        match outcome.map_err(unanswered)? {
            ClaimOutcome::Held(token) => {
                self.remember(name);
                Ok(token)
            }
            ClaimOutcome::HeldBy(machine) => {
                self.forget(name);
                Err(claim.held_by(machine).into())
            }
            ClaimOutcome::Malformed(key) => Err(claim.malformed(key)),
            ClaimOutcome::NotAssigned => Err(Wait::Reassigned.into()),
        }
    }

    /// Checks that no machine uses a claim that a rollback has removed. Such a machine notices the
    /// rollback or loses its lease, and then needs time to give up the subject.
    pub(crate) fn check_rollback(&self, claim: &Claim) -> Result<(), Failure> {
        let time_to_notice = self.membership()?.ttl.max(ROLLBACK_NOTICED_AFTER);
        let limit = time_to_notice.saturating_add(claim.gone_after(time_to_notice)?);
        match self.registry.last_rollback() {
            Some(rollback) if rollback.elapsed() < limit => Err(claim.after_rollback().into()),
            _ => Ok(()),
        }
    }

    /// Notes that the subject of a claim is bound to the lease.
    pub(crate) fn confirm(&self, claim: &Claim, tenure: Tenure) {
        let confirmed = Some(Confirmed {
            claim: claim.clone(),
            tenure,
        });
        self.state.lock().held.insert(claim.name.clone(), confirmed);
    }

    /// Notes that the records have a claim of this machine.
    pub(crate) fn remember(&self, name: &UnitName) {
        self.state.lock().held.entry(name.clone()).or_default();
    }

    /// Removes a claim from memory, but not from the records. Returns whether the machine had it.
    pub(crate) fn forget(&self, name: &UnitName) -> bool {
        self.state.lock().held.remove(name).is_some()
    }

    /// Deletes the claim on a subject that the machine has given up.
    pub(crate) async fn delete(&self, name: &UnitName) -> Result<(), Failure> {
        self.membership()?.release(name).await.map_err(unanswered)
    }

    /// Repeats a request until it succeeds. `what` follows "cannot" in the log.
    pub(crate) async fn repeat<F>(&self, what: &str, mut request: impl FnMut() -> F)
    where
        F: Future<Output = Result<(), Failure>>,
    {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        while let Err(failure) = request().await {
            tracing::warn!(problem = failure.problem, "cannot {what} yet");
            self.registry.back_off(&mut backoff).await;
        }
    }
}

/// The failure for a request that the records have not answered.
pub(crate) fn unanswered(error: impl std::error::Error) -> Failure {
    Failure::transient(with_causes(&error))
}
