//! Operations: the API requests them, the leader advances them, and machines report their steps.
//!
//! The key of an operation is its number. Stored records of 1.3.0 have their subject as the key, and
//! the number 0.
//!
//! An *operation* is the record of work that takes time. Its *subject* is what it acts on.

use etcd_access::{Error, Range, RangeWatch};
use etcd_client::{KeyValue, TxnOp};
use model::maintenance::Reboot;
use model::operation::{Edit, Operation, OperationWrite, RecordWrite, Write};
use model::{Cluster, Cordon, DesiredState, MoveRequest, UnitRecord};

use crate::records::{Destroyed, File, Record, Unit};
use crate::{EventBatch, Leadership, RecordKind, Registry, compare};

const WRITING: &str = "writing an operation";

impl Registry {
    /// Records a new operation with the next number.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time, or the record is too large.
    #[boxed::future]
    pub async fn begin_operation(&self, mut new: Operation) -> Result<Operation, Error> {
        loop {
            let cluster = self.snapshot(&[RecordKind::Operations]).await?;
            if self.add_operation(&mut new, &cluster).await? {
                return Ok(new);
            }
        }
    }

    /// Records the operation that follows those of `cluster`. Returns false if another one was first.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time, or the record is too large.
    #[boxed::future]
    pub async fn add_operation(
        &self,
        new: &mut Operation,
        cluster: &Cluster,
    ) -> Result<bool, Error> {
        new.number = cluster.next_operation_number();
        let revision = cluster
            .operations
            .get(&new.key())
            .map_or(0, |stored| stored.revision);
        if self
            .put_if_written_at(WRITING, &new.key(), new, Some(revision))
            .await?
        {
            return Ok(true);
        }
        // An attempt whose answer was lost may have written the record, and the leader may have
        // advanced it. An empty change reads the record if it has the ID and subject of `new`.
        let own_record = self.change_operation(new, |_| {}).await?;
        Ok(own_record.is_some())
    }

    /// Changes an operation. Returns the result, or none if the record is gone.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn change_operation(
        &self,
        known: &Operation,
        change: impl Fn(&mut Operation),
    ) -> Result<Option<Operation>, Error> {
        loop {
            let key = self.keyspace.key::<Operation>(&known.key());
            let response = self.etcd.get("reading an operation", key).await?;
            let Some(stored) = self.decode_same_operation(known, response.kvs().first()) else {
                return Ok(None);
            };
            let (mut changed, revision) = (stored.clone(), Some(stored.revision));
            change(&mut changed);
            if changed == stored
                || self
                    .put_if_written_at(WRITING, &known.key(), &changed, revision)
                    .await?
            {
                return Ok(Some(changed));
            }
        }
    }

    /// Waits until an operation meets a condition, and returns it; none if the record is gone.
    pub async fn operation_when(
        &self,
        known: &Operation,
        condition: impl Fn(&Operation) -> bool,
    ) -> Option<Operation> {
        let key = Range::key(self.keyspace.key::<Operation>(&known.key()));
        let mut watch = RangeWatch::small(self.etcd.clone(), key);
        loop {
            let update = watch.next().await;
            // a complete update without changes means that the record does not exist
            if update.changes.is_empty() && !update.is_complete {
                continue;
            }
            let present = update.changes.last().filter(|change| !change.deleted);
            let operation =
                self.decode_same_operation(known, present.map(|change| &change.record))?;
            if condition(&operation) {
                return Some(operation);
            }
        }
    }

    /// Decodes a record if it still belongs to the `known` operation. Restored records may give its
    /// key to another operation.
    fn decode_same_operation(
        &self,
        known: &Operation,
        record: Option<&KeyValue>,
    ) -> Option<Operation> {
        let operation = self
            .keyspace
            .decode::<Operation>(record?)?
            .into_operation(&known.key());
        ((&operation.id, &operation.subject) == (&known.id, &known.subject)).then_some(operation)
    }

    /// Writes the request for a reboot. Returns false if the record has changed since
    /// `reboot.revision`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_reboot(&self, reboot: &Reboot) -> Result<bool, Error> {
        self.put_if_written_at("writing a reboot", &(), reboot, Some(reboot.revision))
            .await
    }

    fn put_or_delete<R: Record>(&self, id: &R::Id, value: Option<&R>) -> TxnOp {
        match value {
            Some(value) => self.keyspace.put(id, value),
            None => self.keyspace.delete::<R>(id),
        }
    }
}

impl Leadership {
    /// Makes a write that was planned for `cluster`. Returns the revision, or `None` if nothing was
    /// written: a client has changed a record, or another machine leads. [`Write::Discard`] always
    /// returns `None`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn advance(&self, write: &Write, cluster: &Cluster) -> Result<Option<i64>, Error> {
        match write {
            Write::Edit(edit) => self.edit(edit, cluster).await,
            Write::Deployment(step) => self.advance_deployment(step).await,
            Write::Rollout(step, withdrawal) => {
                // Roll the credentials back before the step is written. If this leader fails in
                // between, the next one plans the step again, and repeats both.
                if let Some(withdrawal) = withdrawal {
                    self.withdraw_credentials(withdrawal).await?;
                }
                self.advance_rollout(step, cluster).await
            }
            Write::Discard(id) => self
                .delete_abandoned_deployment(id, cluster.revision)
                .await
                .map(|()| None),
        }
    }

    /// Writes an edit in one transaction, unless the operation, the reboot or a cordon that it
    /// concerns has changed since the plan.
    async fn edit(&self, edit: &Edit, cluster: &Cluster) -> Result<Option<i64>, Error> {
        let (registry, keyspace) = (&self.registry, &self.registry.keyspace);
        let (mut when, mut writes) = (vec![self.is_leader()], Vec::new());
        if let Some(OperationWrite {
            key,
            revision,
            record,
        }) = &edit.operation
        {
            when.push(compare::written_at(
                keyspace.key::<Operation>(key),
                *revision,
            ));
            match record {
                RecordWrite::Keep => {}
                RecordWrite::Put(operation) => writes.push(keyspace.put(key, &**operation)),
                RecordWrite::Delete => writes.push(keyspace.delete::<Operation>(key)),
            }
        }
        if let Some(reboot) = &edit.reboot {
            when.push(compare::written_at(
                keyspace.key::<Reboot>(&()),
                reboot.revision,
            ));
            writes.push(keyspace.put(&(), reboot));
        }
        for (machine, record) in &edit.displaced {
            writes.push(registry.put_or_delete(machine, record.as_ref()));
        }
        // A cordon must be unchanged since the plan. A deleted key passes the comparison of
        // revisions, so a cordon that the plan has seen must also still exist.
        for (machine, cordon) in &edit.cordons {
            let key = || keyspace.key::<Cordon>(machine);
            when.push(compare::written_until(key(), cluster.revision));
            if cluster.cordons.contains_key(machine) {
                when.push(compare::exists(key()));
            }
            writes.push(registry.put_or_delete(machine, cordon.as_ref()));
        }
        for (unit, machine) in &edit.moves {
            let request = machine.clone().map(MoveRequest::from);
            writes.push(registry.put_or_delete(unit, request.as_ref()));
        }
        for (unit, file) in &edit.units {
            writes.extend(match file {
                Some(file) => [
                    keyspace.put(&file.hash(), &File::from(file)),
                    keyspace.put(
                        unit,
                        &Unit::from(&UnitRecord::new(file.hash(), DesiredState::Launched)),
                    ),
                    keyspace.delete::<Destroyed>(unit),
                ],
                None => keyspace.destroy(unit),
            });
        }
        let events = EventBatch::new(registry, &self.machine, edit.events.clone());
        writes.extend(events.map(|batch| batch.put(registry)));
        self.write_if(metric_label(edit), when, writes).await
    }
}

/// The name of an edit in the metrics. These names must stay, because queries select them.
fn metric_label(edit: &Edit) -> &'static str {
    let is_maintenance = edit.reboot.is_some() || !edit.displaced.is_empty();
    if edit.operation.is_some() {
        "advancing an operation"
    } else if !is_maintenance && !edit.cordons.is_empty() {
        "hastening a drain"
    } else {
        "advancing maintenance"
    }
}
