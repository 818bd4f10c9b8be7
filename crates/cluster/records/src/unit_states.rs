//! Publishing the states of a machine's units.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use etcd_access::txn_records;
use etcd_client::{KeyValue, Txn, TxnOp};
use model::UnitState;
use unitfile::UnitName;

use crate::{EventBatch, MAX_TXN_OPS, MemberError, Membership, Registry, compare, records};

const PUBLISHING: &str = "publishing unit states";

/// What has become of a guarded transaction.
enum Attempt {
    Written {
        revision: i64,
    },
    /// The sequence record had an unexpected revision. `write_sequence` now has the actual one.
    OutOfSequence,
}

impl Membership {
    /// Writes the states of units, and deletes those of units with `None`. If a unit occurs twice,
    /// the later state counts. Up to 128 states are written in one transaction.
    ///
    /// # Errors
    /// [`MemberError::NotMember`] if the registration is not on this machine's lease any more.
    /// States of earlier transactions have been written then.
    #[boxed::future]
    pub async fn publish(
        &self,
        states: &[(UnitName, Option<UnitState>)],
    ) -> Result<(), MemberError> {
        self.publish_with_events(states, None).await
    }

    /// Like [`publish`](Self::publish), and writes events in the last transaction.
    ///
    /// # Errors
    /// See [`publish`](Self::publish).
    #[boxed::future]
    pub async fn publish_with_events(
        &self,
        states: &[(UnitName, Option<UnitState>)],
        events: Option<&EventBatch>,
    ) -> Result<(), MemberError> {
        let latest: BTreeMap<&UnitName, &Option<UnitState>> =
            states.iter().map(|(unit, state)| (unit, state)).collect();
        let mut writes: Vec<TxnOp> = latest
            .into_iter()
            .map(|(unit, state)| self.write_state(unit, state.as_ref()))
            .collect();
        writes.extend(events.map(|events| events.put(&self.registry)));
        for batch in writes.chunks(MAX_TXN_OPS) {
            self.write_in_sequence(batch).await?;
        }
        Ok(())
    }

    /// Returns the units whose published states still exist. A state that another client has
    /// deleted, or overwritten without the machine's lease, is not included.
    ///
    /// # Errors
    /// [`MemberError::NotMember`] if the lease has expired, and all states with it.
    #[boxed::future]
    pub async fn published_units(&self) -> Result<BTreeSet<UnitName>, MemberError> {
        let info = self.registry.etcd.lease_with_keys(self.lease).await?;
        if info.is_expired() {
            Err(self.not_member())
        } else {
            Ok(self.registry.units_with_states(&info.keys))
        }
    }

    fn write_state(&self, unit: &UnitName, state: Option<&UnitState>) -> TxnOp {
        let id = (unit.clone(), self.machine.id.clone());
        let keyspace = &self.registry.keyspace;
        match state {
            Some(state) => keyspace.put_on_lease(&id, state, self.lease),
            None => keyspace.delete::<UnitState>(&id),
        }
    }

    /// Executes writes so that no earlier write of this machine can take effect after them.
    ///
    /// If the write of `activating` gets no answer, it may still arrive after that of `active`. So
    /// each write compares the revision of the machine's [`records::Sequence`], and that record is
    /// rewritten between the two. The late write then fails its comparison.
    async fn write_in_sequence(&self, writes: &[TxnOp]) -> Result<(), MemberError> {
        self.invalidate_unanswered_writes().await?;
        let sequence = &self.write_sequence;
        loop {
            let is_in_sequence =
                compare::written_at(self.sequence_key(), sequence.revision.load(Relaxed));
            let txn = Txn::new()
                .when([self.is_registered(), is_in_sequence])
                .and_then(writes);
            if let Attempt::Written { .. } = self.try_write(txn).await? {
                return Ok(());
            }
        }
    }

    /// Rewrites the sequence record if a request has got no answer since it was last written.
    async fn invalidate_unanswered_writes(&self) -> Result<(), MemberError> {
        let (sequence, keyspace) = (&self.write_sequence, &self.registry.keyspace);
        let unanswered = self.registry.etcd.indeterminate_requests();
        if sequence.indeterminate_requests.load(Relaxed) == unanswered {
            return Ok(());
        }
        let put = keyspace.put_on_lease(&self.machine.id, &records::Sequence {}, self.lease);
        let txn = Txn::new().when([self.is_registered()]).and_then([put]);
        if let Attempt::Written { revision } = self.try_write(txn).await? {
            sequence.revision.store(revision, Relaxed);
        }
        sequence.indeterminate_requests.store(unanswered, Relaxed);
        Ok(())
    }

    /// Executes a guarded transaction, and finds out which guard has failed.
    async fn try_write(&self, txn: Txn) -> Result<Attempt, MemberError> {
        let keyspace = &self.registry.keyspace;
        let reads = [
            keyspace.get::<records::Sequence>(&self.machine.id),
            keyspace.get::<records::Machine>(&self.machine.id),
        ];
        let response = match self.registry.etcd.txn(PUBLISHING, txn.or_else(reads)).await {
            Err(error) if error.is_lease_not_found() => return Err(self.not_member()),
            response => response?,
        };
        if response.succeeded() {
            let revision = response.header().map_or(0, |header| header.revision());
            return Ok(Attempt::Written { revision });
        }
        let found = txn_records(&response);
        let find = |key: String| found.iter().find(|record| record.key() == key.as_bytes());
        let registration = find(self.registry.machine_key(&self.machine.id));
        if registration.is_none_or(|record| record.lease() != self.lease) {
            return Err(self.not_member());
        }
        let revision = find(self.sequence_key()).map_or(0, KeyValue::mod_revision);
        self.write_sequence.revision.store(revision, Relaxed);
        Ok(Attempt::OutOfSequence)
    }

    fn sequence_key(&self) -> String {
        let keyspace = &self.registry.keyspace;
        keyspace.key::<records::Sequence>(&self.machine.id)
    }

    pub(crate) fn not_member(&self) -> MemberError {
        MemberError::NotMember(self.machine.id.clone())
    }
}

impl Registry {
    /// Returns the units whose states are among `keys`.
    pub(crate) fn units_with_states(&self, keys: &[Vec<u8>]) -> BTreeSet<UnitName> {
        let ids = keys
            .iter()
            .filter_map(|key| self.keyspace.id::<UnitState>(key));
        ids.map(|(unit, _)| unit).collect()
    }
}
