//! Writing rollouts: the API requests them, the leader carries them out.
//!
//! Both write the same record. Each write compares the revision that it is based on, so that a
//! request and a step of the leader never overwrite each other.

use std::collections::{BTreeMap, BTreeSet};

use etcd::{Error, Range, txn_records};
use etcd_client::{KeyValue, Txn, TxnOp};
use fleet::rollout::RolloutStep;
use fleet::{Rollout, UnitRecord};
use unitfile::{Hash, UnitFile, UnitName};

use crate::records::{self, File, Unit};
use crate::{EventBatch, Leadership, Registry, compare};

const ADVANCING: &str = "advancing a rollout";

/// The rollout of a service as the API has read it.
#[derive(Debug, Clone, Default)]
pub struct StoredRollout {
    /// The revision of its last write; 0 if there is none.
    pub revision: i64,
    /// The rollout; none if it is malformed.
    pub rollout: Option<Rollout>,
}

impl Registry {
    /// Reads the rollouts of some services. Services without a rollout are omitted.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn rollouts(
        &self,
        services: BTreeSet<UnitName>,
    ) -> Result<BTreeMap<UnitName, StoredRollout>, Error> {
        let key = |service| self.keyspace.key::<Rollout>(&service);
        let ranges: Vec<Range> = services.into_iter().map(key).map(Range::key).collect();
        let (_, found) = self.read_ranges("reading rollouts", 0, &ranges).await?;
        let rollout = |record: &KeyValue| {
            let service = self.keyspace.id::<Rollout>(record.key())?;
            let stored = self.keyspace.decode::<Rollout>(record);
            let rollout = StoredRollout {
                revision: record.mod_revision(),
                rollout: stored.map(records::Stored::into_rollout),
            };
            Some((service, rollout))
        };
        Ok(found.iter().filter_map(rollout).collect())
    }

    /// Writes a rollout with the unit files that it needs. Returns false if the record has changed
    /// since `revision`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time, or refuses the request because of its size.
    pub async fn put_rollout(
        &self,
        service: &UnitName,
        revision: i64,
        rollout: &Rollout,
        files: &BTreeMap<Hash, &UnitFile>,
    ) -> Result<bool, Error> {
        let mut writes: Vec<TxnOp> = files
            .iter()
            .map(|(hash, file)| self.keyspace.put(hash, &File::from(*file)))
            .collect();
        writes.push(self.keyspace.put(service, rollout));
        let key = self.keyspace.key::<Rollout>(service);
        let txn = Txn::new()
            .when([compare::written_at(key, revision)])
            .and_then(writes)
            .or_else([self.keyspace.get::<Rollout>(service)]);
        let response = self.etcd.txn("writing a rollout", txn).await?;
        // an earlier attempt whose answer was lost may have written it: ids are unique
        let is_written = |stored: &KeyValue| stored.value() == records::encode(rollout);
        Ok(response.succeeded() || txn_records(&response).iter().any(is_written))
    }
}

impl Leadership {
    /// Writes a step of a rollout. Returns the revision, or `None` if nothing was written: another
    /// client has changed a unit or the rollout, or another machine leads.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn advance_rollout(&self, step: &RolloutStep) -> Result<Option<i64>, Error> {
        let keyspace = &self.registry.keyspace;
        let rollout_key = keyspace.key::<Rollout>(&step.service);
        let is_current = compare::written_at(rollout_key, step.revision);
        let mut comparisons = vec![self.is_leader(), is_current];
        let mut writes = vec![match &step.rollout {
            Some(rollout) => keyspace.put(&step.service, rollout),
            None => keyspace.delete::<Rollout>(&step.service),
        }];
        let mut unit_records = self.read_unit_records(step).await?;
        for (unit, change) in &step.versions {
            let Some((revision, record)) = unit_records.remove(unit) else {
                return Ok(None);
            };
            let Some(changed) = change.apply(record) else {
                return Ok(None);
            };
            let key = keyspace.key::<Unit>(unit);
            comparisons.push(compare::written_at(key, revision));
            writes.push(keyspace.put(unit, &Unit::from(&changed)));
        }
        let events = EventBatch::new(&self.registry, &self.machine, step.events.clone());
        writes.extend(events.map(|batch| batch.put(&self.registry)));
        let txn = Txn::new().when(comparisons).and_then(writes);
        let response = self.registry.etcd.txn(ADVANCING, txn).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        Ok(response.succeeded().then_some(revision))
    }

    /// Reads the records of the units that a step changes, with their revisions.
    async fn read_unit_records(
        &self,
        step: &RolloutStep,
    ) -> Result<BTreeMap<UnitName, (i64, UnitRecord)>, Error> {
        let keyspace = &self.registry.keyspace;
        let keys = step.versions.keys().map(|unit| keyspace.key::<Unit>(unit));
        let ranges: Vec<Range> = keys.map(Range::key).collect();
        let (_, found) = self.registry.read_ranges(ADVANCING, 0, &ranges).await?;
        let unit_record = |record: &KeyValue| {
            let unit = keyspace.id::<Unit>(record.key())?;
            let stored = keyspace.decode::<Unit>(record)?;
            Some((unit, (stored.mod_revision, stored.value.into())))
        };
        Ok(found.iter().filter_map(unit_record).collect())
    }
}
