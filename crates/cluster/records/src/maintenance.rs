//! Writing reboots: the API requests them, the leader carries them out.

use etcd_access::Error;
use etcd_client::{Txn, TxnOp};
use model::maintenance::{MaintenanceStep, Reboot};
use model::{DesiredState, UnitRecord};

use crate::records::{Destroyed, File, MoveRequest, Record, Unit};
use crate::{EventBatch, Leadership, Registry, compare};

impl Registry {
    /// Writes the request for a reboot. Returns false if the record has changed since
    /// `reboot.revision`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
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
    /// Writes a step of maintenance. Returns the revision, or `None` if nothing was written: a client has
    /// changed the reboot, or another machine leads.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    pub async fn advance_maintenance(&self, step: &MaintenanceStep) -> Result<Option<i64>, Error> {
        let (registry, keyspace) = (&self.registry, &self.registry.keyspace);
        let (mut comparisons, mut writes) = (vec![self.is_leader()], Vec::new());
        if let Some(reboot) = &step.reboot {
            comparisons.push(compare::written_at(
                keyspace.key::<Reboot>(&()),
                reboot.revision,
            ));
            writes.push(keyspace.put(&(), reboot));
        }
        for (machine, record) in &step.displaced {
            writes.push(registry.put_or_delete(machine, record.as_ref()));
        }
        for (machine, cordon) in &step.cordons {
            writes.push(registry.put_or_delete(machine, cordon.as_ref()));
        }
        for (unit, machine) in &step.moves {
            writes.push(keyspace.put(unit, &MoveRequest::from(machine.clone())));
        }
        for (unit, file) in &step.units {
            let record = file
                .as_ref()
                .map(|it| UnitRecord::new(it.hash(), DesiredState::Launched));
            writes.extend(
                file.iter()
                    .map(|it| keyspace.put(&it.hash(), &File::from(it))),
            );
            writes.push(registry.put_or_delete(unit, record.as_ref().map(Unit::from).as_ref()));
            writes.push(registry.put_or_delete(unit, file.is_none().then_some(&Destroyed {})));
        }
        let events = EventBatch::new(registry, &self.machine, step.events.clone());
        writes.extend(events.map(|batch| batch.put(registry)));
        let txn = Txn::new().when(comparisons).and_then(writes);
        let response = registry.etcd.txn("advancing maintenance", txn).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        Ok(response.succeeded().then_some(revision))
    }
}
