//! Writing rollouts: the API requests them, the leader carries them out.
//!
//! Both write the same record. Each write compares the revision that it is based on, so that a
//! request and a step of the leader never overwrite each other.
//!
//! Most steps of a large rollout add a record with their [progress](RolloutProgress) instead, and leave
//! the rollout's own as it is. The revision of the rollout is then that of the latest step.
//!
//! For example, the record `rollout/SERVICE` is written at revision 100. The next step writes
//! `rollout/SERVICE/100` at revision 105, and the step after it `rollout/SERVICE/105`. The rollout
//! is therefore still at revision 105 if its record is no newer and `rollout/SERVICE/105` does not
//! exist. (The real keys pad these numbers with zeros.)

use std::collections::{BTreeMap, BTreeSet};

use etcd_access::{Error, Range, txn_records};
use etcd_client::{Compare, CompareOp, DeleteOptions, KeyValue, Txn, TxnOp};
use model::rollout::{RolloutProgress, RolloutStep};
use model::{Cluster, Rollout, UnitRecord};
use unitfile::{Hash, UnitFile, UnitName};

use crate::records::{self, BaseRevision, File, Unit};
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
    #[boxed::future]
    pub async fn rollouts(
        &self,
        services: BTreeSet<UnitName>,
    ) -> Result<BTreeMap<UnitName, StoredRollout>, Error> {
        let keyspace = &self.keyspace;
        let ranges_of = |service| {
            let record = Range::key(keyspace.key::<Rollout>(service));
            [record, keyspace.progress_of(service)]
        };
        let ranges = Vec::from_iter(services.iter().flat_map(ranges_of));
        let (revision, found) = self.read_ranges("reading rollouts", 0, &ranges).await?;
        let mut rollouts = BTreeMap::<UnitName, StoredRollout>::new();
        for record in &found {
            let stored = match keyspace.id::<RolloutProgress>(record.key()) {
                Some((service, _)) => rollouts.get_mut(&service),
                None => keyspace
                    .id::<Rollout>(record.key())
                    .map(|service| rollouts.entry(service).or_default()),
            };
            if let Some(stored) = stored {
                stored.revision = stored.revision.max(record.mod_revision());
            }
        }
        for (service, rollout) in self.to_cluster(revision, &found).rollouts {
            rollouts.entry(service).or_default().rollout = Some(rollout);
        }
        Ok(rollouts)
    }

    /// Returns the comparisons that a rollout is as it was at `revision` or, with 0, does not exist.
    pub(crate) fn is_rollout_at(&self, service: &UnitName, revision: i64) -> Vec<Compare> {
        let key = self.keyspace.key::<Rollout>(service);
        if revision == 0 {
            return vec![compare::absent(key)];
        }
        let next_step = (service.clone(), BaseRevision(revision));
        vec![
            compare::exists(key.clone()),
            Compare::mod_revision(key, CompareOp::Less, revision + 1),
            compare::absent(self.keyspace.key::<RolloutProgress>(&next_step)),
        ]
    }

    /// Writes a rollout with the unit files that it needs. Returns false if the record has changed
    /// since `revision`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time, or refuses the request because of its size.
    #[boxed::future]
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
        let txn = Txn::new()
            .when(self.is_rollout_at(service, revision))
            .and_then(writes)
            .or_else([self.keyspace.get::<Rollout>(service)]);
        let response = self.etcd.txn("writing a rollout", txn).await?;
        // an equal record counts as success: ids are unique, so an earlier attempt whose answer was
        // lost has written it
        let is_written = |stored: &KeyValue| stored.value() == records::encode(rollout);
        Ok(response.succeeded() || txn_records(&response).iter().any(is_written))
    }
}

impl Leadership {
    /// Writes a step of a rollout. Returns the revision, or `None` if nothing was written: another
    /// client has changed a unit or the rollout, or another machine leads. `cluster` has the rollout
    /// that the step is based on.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn advance_rollout(
        &self,
        step: &RolloutStep,
        cluster: &Cluster,
    ) -> Result<Option<i64>, Error> {
        let keyspace = &self.registry.keyspace;
        let mut comparisons = self.registry.is_rollout_at(&step.service, step.revision);
        comparisons.push(self.is_leader());
        let mut writes = self.rollout_writes(step, cluster);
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

    /// Returns the writes that record a step: only its progress if possible, otherwise the whole
    /// rollout, which replaces all records of progress.
    fn rollout_writes(&self, step: &RolloutStep, cluster: &Cluster) -> Vec<TxnOp> {
        let (keyspace, service) = (&self.registry.keyspace, &step.service);
        if let Some(progress) = step.progress(cluster) {
            let id = (service.clone(), BaseRevision(step.revision));
            return vec![keyspace.put(&id, &progress)];
        }
        let whole = match &step.rollout {
            Some(rollout) => keyspace.put(service, rollout),
            None => keyspace.delete::<Rollout>(service),
        };
        let steps = keyspace.progress_of(service);
        let all_steps = DeleteOptions::new().with_range(steps.end);
        vec![whole, TxnOp::delete(steps.start, Some(all_steps))]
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
