//! Claims on units with `Fence=yes`: only the machine that holds the claim may run the unit. See
//! [`model::fence`].
//!
//! A floating address is claimed in the same way, under the name of the systemd service that holds
//! it. A claim belongs to one boot of a machine. Its revision is the *fencing token*, which rises
//! with each new claim.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_access::{Error, txn_records};
use etcd_client::{Compare, CompareOp, GetOptions, KeyValue, Txn};
use model::{Assignment, MachineId};
use unitfile::UnitName;

use crate::records::{self, Claim};
use crate::{Leadership, MemberError, Membership, Registry, compare};

const CLAIMING: &str = "claiming a fenced unit";
const RELEASING: &str = "releasing a fenced unit";

/// The result of an attempt to claim a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClaimOutcome {
    /// This machine may run the unit. The number is the fencing token.
    Held(i64),
    /// Another machine may still be running the unit.
    HeldBy(MachineId),
    /// The machine's schedule does not contain the expected assignment.
    NotAssigned,
    /// The claim with this key is malformed: any machine may be running the unit.
    Malformed(String),
}

/// What a machine knows about its own claim on a unit, apart from the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnClaim {
    /// The machine has no fencing token. The unit may have run elsewhere since it had one.
    None,
    /// The unit is down, and still has this token.
    Idle(i64),
    /// The unit runs with this token.
    InUse(i64),
}

impl OwnClaim {
    /// Whether the claim with this revision is the one that the machine has got last. Any other
    /// claim of its boot may come from a backup, and later ones may have had higher tokens.
    fn is_at(self, revision: i64) -> bool {
        matches!(self, OwnClaim::Idle(token) | OwnClaim::InUse(token) if token == revision)
    }
}

impl Registry {
    /// Returns the comparison that no existing claim was written after `revision`.
    pub(crate) fn no_claim_since(&self, revision: i64) -> Compare {
        let claims = self.keyspace.range::<Claim>();
        Compare::mod_revision(claims.start, CompareOp::Less, revision + 1).with_range(claims.end)
    }
}

impl Membership {
    /// Claims an address for this boot of the machine, which runs `unit`. The machine will have lost the
    /// address at most `gone_after` after its lease has expired.
    ///
    /// # Errors
    /// As [`claim`](Self::claim).
    #[boxed::future]
    pub async fn claim_address(
        &self,
        service: &UnitName,
        unit: &UnitName,
        assignment: Option<&Assignment>,
        gone_after: Duration,
    ) -> Result<ClaimOutcome, MemberError> {
        self.claim_for(service, unit, assignment, gone_after, OwnClaim::None)
            .await
    }

    /// Claims a unit for this boot of the machine. The unit keeps the fencing token in `own` if the
    /// records still have that claim, unless `stop_timeout` has changed. Otherwise it gets a new one.
    ///
    /// The machine's schedule must contain `assignment` or, with `None`, no record of the unit. The
    /// unit will be down at most `stop_timeout` after the machine's lease has expired. A malformed
    /// claim is overwritten only for a unit that runs.
    ///
    /// # Errors
    /// [`MemberError::NotMember`] if the registration is not on this machine's lease any more.
    #[boxed::future]
    pub async fn claim(
        &self,
        unit: &UnitName,
        assignment: Option<&Assignment>,
        stop_timeout: Duration,
        own: OwnClaim,
    ) -> Result<ClaimOutcome, MemberError> {
        self.claim_for(unit, unit, assignment, stop_timeout, own)
            .await
    }

    /// Claims a unit again that was paused on this machine, even if it has been assigned elsewhere
    /// meanwhile. Returns false if another machine or boot has the claim.
    ///
    /// # Errors
    /// As [`claim`](Self::claim).
    #[boxed::future]
    pub async fn reclaim(
        &self,
        unit: &UnitName,
        stop_timeout: Duration,
    ) -> Result<bool, MemberError> {
        let keyspace = &self.registry.keyspace;
        let (claim, read) = (
            Claim::new(&self.machine, stop_timeout),
            keyspace.get::<Claim>(unit),
        );
        let is_unclaimed = compare::absent(keyspace.key::<Claim>(unit));
        let txn = Txn::new()
            .when([self.is_registered(), is_unclaimed])
            .and_then([keyspace.put(unit, &claim), read.clone()])
            .or_else([read]);
        let response = self.registry.etcd.txn(CLAIMING, txn).await?;
        let found = txn_records(&response);
        let record = found.first().ok_or_else(|| self.not_member())?;
        let claim = keyspace.decode::<Claim>(record);
        Ok(claim.is_some_and(|claim| self.holds(&claim.value)))
    }

    /// Claims `claimed`, which is `unit` itself or the service of its address.
    ///
    /// The first transaction assumes that there is no claim yet. If it fails, the records that it
    /// has read either decide the outcome, or correct the assumptions for the next attempt.
    ///
    /// For example, m1 has rebooted, and its old claim has revision 40. The first transaction fails
    /// and reads that claim. The second one expects revision 40, and replaces it.
    async fn claim_for(
        &self,
        claimed: &UnitName,
        unit: &UnitName,
        assignment: Option<&Assignment>,
        stop_timeout: Duration,
        own: OwnClaim,
    ) -> Result<ClaimOutcome, MemberError> {
        let keyspace = &self.registry.keyspace;
        let claim_key = keyspace.key::<Claim>(claimed);
        let assignment_key = self.assignment_key(unit);
        let mut expected = assignment
            .map(records::Assignment::from)
            .as_ref()
            .map(records::encode);
        let wanted = Claim::new(&self.machine, stop_timeout);
        let is_wanted =
            |claim: &Claim| self.holds(claim) && claim.stopped_after == wanted.stopped_after;
        let mut replaced_revision = 0;
        loop {
            let txn = self.claim_txn(
                claimed,
                unit,
                expected.as_deref(),
                &wanted,
                replaced_revision,
            );
            let response = self.registry.etcd.txn(CLAIMING, txn).await?;
            let found = txn_records(&response);
            let find = |key: &str| found.iter().find(|record| record.key() == key.as_bytes());
            let stored = find(&assignment_key);
            let is_assigned =
                response.succeeded() || stored.map(KeyValue::value) == expected.as_deref();
            if !is_assigned
                && let Some(stored) = stored
                && self.is_equivalent(stored, assignment)
            {
                // try again with the stored value, which another release has written with other
                // fields
                expected = Some(stored.value().to_vec());
                continue;
            }
            let record = find(&claim_key);
            let claim = record.and_then(|record| keyspace.decode::<Claim>(record));
            let is_malformed = record.is_some() && claim.is_none();
            if is_malformed && !matches!(own, OwnClaim::InUse(_)) {
                return Ok(ClaimOutcome::Malformed(claim_key));
            }
            if let Some(claim) = claim {
                // an address has no token that could fall
                let is_latest =
                    response.succeeded() || own.is_at(claim.mod_revision) || claimed != unit;
                if is_wanted(&claim.value) && is_assigned && is_latest {
                    return Ok(ClaimOutcome::Held(claim.mod_revision));
                }
                if claim.value.machine != self.machine.id {
                    return Ok(ClaimOutcome::HeldBy(claim.value.machine));
                }
            }
            // replace a claim of an earlier boot, a malformed or restored one, or one for another
            // assignment or unit file
            if let Some(record) = record
                && record.mod_revision() != replaced_revision
            {
                replaced_revision = record.mod_revision();
                continue;
            }
            // of the records that were read, only the machine's registration has a lease
            let is_registered = found.iter().any(|record| record.lease() == self.lease);
            if !is_registered {
                return Err(self.not_member());
            }
            return Ok(ClaimOutcome::NotAssigned);
        }
    }

    /// Releases the claim on a unit once the unit is down. A malformed claim is deleted, too; one
    /// of another machine or boot is not.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn release(&self, unit: &UnitName) -> Result<(), Error> {
        let keyspace = &self.registry.keyspace;
        let key = keyspace.key::<Claim>(unit);
        let response = self.registry.etcd.get(RELEASING, key).await?;
        let Some(record) = response.kvs().first() else {
            return Ok(());
        };
        let claim = keyspace.decode::<Claim>(record);
        if claim.is_some_and(|claim| !self.holds(&claim.value)) {
            return Ok(());
        }
        let txn = Txn::new()
            .when([compare::unchanged(record)])
            .and_then([keyspace.delete::<Claim>(unit)]);
        self.registry.etcd.txn(RELEASING, txn).await.map(drop)
    }

    /// Waits until a unit or an address is not claimed by any machine.
    #[boxed::future]
    pub async fn wait_until_unclaimed(&self, claimed: &UnitName) {
        let key = self.registry.keyspace.key::<Claim>(claimed);
        self.registry.wait_while(key, |_| true).await;
    }

    /// Whether this boot has the claim on a unit or an address.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn has_claim(&self, claimed: &UnitName) -> Result<bool, Error> {
        let (etcd, keyspace) = (&self.registry.etcd, &self.registry.keyspace);
        let key = keyspace.key::<Claim>(claimed);
        let response = etcd.get("reading a claim", key).await?;
        let record = response.kvs().first();
        let claim = record.and_then(|record| keyspace.decode::<Claim>(record));
        Ok(claim.is_some_and(|claim| self.holds(&claim.value)))
    }

    /// Returns the units that this boot has claimed, with their fencing tokens.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn claims(&self) -> Result<BTreeMap<UnitName, i64>, Error> {
        let (etcd, keyspace) = (&self.registry.etcd, &self.registry.keyspace);
        let range = keyspace.range::<Claim>();
        let response = etcd
            .range("reading claims", &range, GetOptions::new())
            .await?;
        let claims = response.kvs().iter().filter_map(|record| {
            let unit = keyspace.id::<Claim>(record.key())?;
            let claim = keyspace.decode::<Claim>(record)?;
            self.holds(&claim.value)
                .then_some((unit, claim.mod_revision))
        });
        Ok(claims.collect())
    }

    /// Writes the claim if the unit is assigned as expected, and the existing claim has the
    /// revision `replaced_revision` (0 for none). Otherwise reads the records that explain why not.
    fn claim_txn(
        &self,
        claimed: &UnitName,
        unit: &UnitName,
        assignment: Option<&[u8]>,
        claim: &Claim,
        replaced_revision: i64,
    ) -> Txn {
        let keyspace = &self.registry.keyspace;
        let assignment_id = (self.machine.id.clone(), unit.clone());
        let assignment_key = self.assignment_key(unit);
        let is_assigned = match assignment {
            Some(value) => Compare::value(assignment_key, CompareOp::Equal, value),
            None => compare::absent(assignment_key),
        };
        let is_replaceable = compare::written_at(keyspace.key::<Claim>(claimed), replaced_revision);
        let read = keyspace.get::<Claim>(claimed);
        Txn::new()
            .when([self.is_registered(), is_assigned, is_replaceable])
            .and_then([keyspace.put(claimed, claim), read.clone()])
            .or_else([
                read,
                keyspace.get::<records::Assignment>(&assignment_id),
                keyspace.get::<records::Machine>(&self.machine.id),
            ])
    }

    /// Whether a record assigns the expected version of the unit in the expected state.
    fn is_equivalent(&self, stored: &KeyValue, expected: Option<&Assignment>) -> bool {
        let stored = self.registry.keyspace.decode::<records::Assignment>(stored);
        let stored = stored.and_then(|stored| stored.value.into_assignment());
        let essence = |assignment: &Assignment| (assignment.hash, assignment.desired);
        stored.is_some() && stored.as_ref().map(essence) == expected.map(essence)
    }

    /// Whether this boot of the machine made a claim.
    fn holds(&self, claim: &Claim) -> bool {
        (&claim.machine, &claim.boot_id) == (&self.machine.id, &self.machine.boot_id)
    }

    pub(crate) fn assignment_key(&self, unit: &UnitName) -> String {
        let id = (self.machine.id.clone(), unit.clone());
        self.registry.keyspace.key::<records::Assignment>(&id)
    }
}

impl Leadership {
    /// Deletes an expired claim: its machine has been lost for long enough, or has rebooted. Does
    /// nothing if the machine is back in the same boot, or has claimed the unit again.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn expire_claim(&self, unit: &UnitName, claim: &Claim) -> Result<(), Error> {
        let keyspace = &self.registry.keyspace;
        let machine_key = self.registry.machine_key(&claim.machine);
        let response = self
            .registry
            .etcd
            .get(RELEASING, machine_key.clone())
            .await?;
        let is_still_expired = match response.kvs().first() {
            None => compare::absent(machine_key),
            Some(record) => {
                let machine = keyspace.decode::<records::Machine>(record);
                if machine.is_none_or(|machine| machine.value.boot_id == claim.boot_id) {
                    return Ok(());
                }
                compare::unchanged(record)
            }
        };
        let is_unchanged = compare::written_at(keyspace.key::<Claim>(unit), claim.revision);
        let txn = Txn::new()
            .when([self.is_leader(), is_unchanged, is_still_expired])
            .and_then([keyspace.delete::<Claim>(unit)]);
        self.registry.etcd.txn(RELEASING, txn).await.map(drop)
    }
}
