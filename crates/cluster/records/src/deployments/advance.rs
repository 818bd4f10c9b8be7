//! The leader's writes for a deployment.
//!
//! Each transaction compares the revision of the set's record: nothing is written for a deployment
//! that another one has replaced.
//!
//! A *set* is the units that `fleetctl apply` manages from one directory. A step writes the
//! credentials, then the set's record, and then the units and rollouts. That may take several
//! transactions. After an interruption, the next plan repeats what was not written.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_access::{Error, Range};
use etcd_client::{Compare, KeyValue, Txn, TxnOp};
use model::deployment::{CredentialWithdrawal, DeploymentStep, SetRecord, Write};
use model::limits::batches;
use model::{Rollout, UnitRecord};
use unitfile::UnitName;

use super::MAX_TXN_BYTES;
use crate::records::{self, MoveRequest, Unit};
use crate::{EventBatch, Leadership, MAX_TXN_OPS, compare};

const ADVANCING: &str = "advancing a deployment";

/// The writes in one transaction. Each takes up to three operations, and as many comparisons.
const MAX_WRITES: usize = MAX_TXN_OPS / 3;

/// A write with what must hold for it.
struct Guarded {
    comparisons: Vec<Compare>,
    operations: Vec<TxnOp>,
    bytes: usize,
}

impl Leadership {
    /// Writes a step of a deployment. Returns the revision of the last write, or `None` if nothing was
    /// written: the record of the set has changed, or another machine leads.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. A part of the step may have been written.
    #[boxed::future]
    pub async fn advance_deployment(&self, step: &DeploymentStep) -> Result<Option<i64>, Error> {
        let registry = &self.registry;
        let set = step.set.to_string();
        let guards = |revision| {
            let key = registry.keyspace.key::<SetRecord>(&set);
            vec![self.is_leader(), compare::written_at(key, revision)]
        };
        let mut set_revision = step.revision;
        if let Some(record) = &step.record {
            if let Some(deployment) = record.latest() {
                let records = registry.credential_records();
                let changes = records.deployment_writes(&set, deployment, &step.credentials);
                for batch in changes.await?.chunks(MAX_TXN_OPS) {
                    self.write_if(ADVANCING, guards(set_revision), batch.to_vec())
                        .await?;
                }
            }
            let mut writes = vec![registry.keyspace.put(&set, record)];
            let events = EventBatch::new(registry, &self.machine, step.events.clone());
            writes.extend(events.map(|batch| batch.put(registry)));
            match self
                .write_if(ADVANCING, guards(set_revision), writes)
                .await?
            {
                Some(revision) => set_revision = revision,
                None => return Ok(None),
            }
        }

        let written = self.write_all(&step.writes, &guards(set_revision)).await?;
        Ok(written.or(step.record.as_ref().map(|_| set_revision)))
    }

    /// Makes the previous values of credentials the latest ones again, unless another client has set
    /// them since. Returns the revision of the last write of a unit.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time. A part may have been written.
    #[boxed::future]
    pub async fn withdraw_credentials(
        &self,
        withdrawal: &CredentialWithdrawal,
    ) -> Result<Option<i64>, Error> {
        let records = self.registry.credential_records();
        for value in &withdrawal.values {
            if let Some((is_unchanged, put)) = records.withdrawal(value).await? {
                self.write_if(ADVANCING, vec![self.is_leader(), is_unchanged], vec![put])
                    .await?;
            }
        }
        self.write_all(&withdrawal.writes, &[self.is_leader()])
            .await
    }

    /// Writes units and rollouts in batches, each under `guards`. Returns the revision of the last
    /// transaction that has succeeded.
    async fn write_all(&self, writes: &[Write], guards: &[Compare]) -> Result<Option<i64>, Error> {
        let writes = self.guard_writes(writes).await?;
        let mut revision = None;
        for batch in batches(&writes, MAX_WRITES, MAX_TXN_BYTES, |write| write.bytes) {
            let mut comparisons = guards.to_vec();
            comparisons.extend(batch.iter().flat_map(|write| write.comparisons.clone()));
            let operations = batch.iter().flat_map(|write| write.operations.clone());
            let written = self
                .write_if(ADVANCING, comparisons, operations.collect())
                .await?;
            revision = written.or(revision);
        }
        Ok(revision)
    }

    /// Deletes the content of a deployment that no set has recorded up to `revision`. Does nothing if
    /// the record of any set has changed since.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn delete_abandoned_deployment(
        &self,
        id: &Arc<str>,
        revision: i64,
    ) -> Result<(), Error> {
        let sets = self.registry.keyspace.range::<SetRecord>();
        let comparisons = vec![self.is_leader(), compare::unchanged_since(sets, revision)];
        let deletion = vec![self.registry.delete_content(id)];
        self.write_if(ADVANCING, comparisons, deletion)
            .await
            .map(drop)
    }

    /// Executes `then` if all comparisons hold. Returns the revision, or `None` if one has failed.
    pub(crate) async fn write_if(
        &self,
        label: &'static str,
        when: Vec<Compare>,
        then: Vec<TxnOp>,
    ) -> Result<Option<i64>, Error> {
        let txn = Txn::new().when(when).and_then(then);
        let response = self.registry.etcd.txn(label, txn).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        Ok(response.succeeded().then_some(revision))
    }

    /// Turns each write into operations, with the comparisons that its record is unchanged. Omits
    /// the writes of units whose records already differ from the expected ones.
    async fn guard_writes(&self, writes: &[Write]) -> Result<Vec<Guarded>, Error> {
        let keyspace = &self.registry.keyspace;
        let mut stored = self.read_changed_units(writes).await?;
        let guard = |write: &Write| match write {
            Write::Unit {
                name,
                from,
                to,
                machine,
            } => {
                let (revision, record) = stored.remove(name).unwrap_or_default();
                // skip a unit that has changed since the plan, but overwrite a malformed record
                let is_malformed = record.is_none() && revision != 0;
                if record != *from && !is_malformed {
                    return None;
                }
                let mut operations = self.unit_operations(name, to.as_ref());
                let request = machine.clone().map(MoveRequest::from);
                operations.extend(request.map(|request| keyspace.put(name, &request)));
                Some(Guarded {
                    comparisons: vec![compare::written_at(keyspace.key::<Unit>(name), revision)],
                    operations,
                    bytes: 0,
                })
            }
            Write::Rollout {
                service,
                revision,
                rollout,
            } => {
                let (key, value) = (keyspace.key::<Rollout>(service), records::encode(rollout));
                Some(Guarded {
                    comparisons: self.registry.is_rollout_at(service, *revision),
                    bytes: value.len(),
                    operations: vec![TxnOp::put(key, value, None)],
                })
            }
        };
        Ok(writes.iter().filter_map(guard).collect())
    }

    fn unit_operations(&self, name: &UnitName, record: Option<&UnitRecord>) -> Vec<TxnOp> {
        let keyspace = &self.registry.keyspace;
        if let Some(record) = record {
            return vec![keyspace.put(name, &Unit::from(record))];
        }
        keyspace.destroy(name).into()
    }

    /// Reads the records of the units that are to be written, with their revisions.
    async fn read_changed_units(
        &self,
        writes: &[Write],
    ) -> Result<BTreeMap<UnitName, (i64, Option<UnitRecord>)>, Error> {
        let keyspace = &self.registry.keyspace;
        let range = |write: &Write| match write {
            Write::Unit { name, .. } => Some(Range::key(keyspace.key::<Unit>(name))),
            Write::Rollout { .. } => None,
        };
        let ranges: Vec<Range> = writes.iter().filter_map(range).collect();
        let (_, found) = self.registry.read_ranges(ADVANCING, 0, &ranges).await?;
        let unit = |record: &KeyValue| {
            let decoded = keyspace
                .decode::<Unit>(record)
                .map(|decoded| decoded.value.into());
            Some((
                keyspace.id::<Unit>(record.key())?,
                (record.mod_revision(), decoded),
            ))
        };
        Ok(found.iter().filter_map(unit).collect())
    }
}
