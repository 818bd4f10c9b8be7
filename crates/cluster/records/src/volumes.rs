//! Following and writing the records about volumes.
//!
//! The record of a *managed* volume names its *holder*, the machine with the valid data. A
//! *replica* is a snapshot of that data on another machine. An *inventory* lists the volumes on one
//! machine's disks.

use etcd_access::{Error, Range, RangeUpdate, RangeWatch};
use etcd_client::{Compare, Txn, TxnOp};
use model::condition::{Condition, Subject};
use model::volume::{BackupRecord, Inventory, Replica, VolumeName, VolumeRecord, VolumeRecords};
use model::{Cluster, Event, MachineId};
use unitfile::UnitName;

use crate::{Membership, Registry, compare, records};

/// The records of the managed volumes and one machine's inventory, as of the last
/// [`changed`](VolumeWatch::changed). Keeps its content while etcd is unreachable.
pub struct VolumeWatch {
    registry: Registry,
    cluster: Cluster,
    volumes: RangeWatch,
    inventory: RangeWatch,
}

impl Registry {
    /// Watches the managed volumes. Waits for their current records, through any outage.
    #[boxed::future]
    pub async fn watch_volumes(&self, machine: &MachineId) -> VolumeWatch {
        let small = |range| RangeWatch::small(self.etcd.clone(), range);
        let mut watch = VolumeWatch {
            registry: self.clone(),
            cluster: Cluster::default(),
            volumes: small(self.keyspace.range::<VolumeRecord>()),
            inventory: small(self.key_range::<Inventory>(machine)),
        };
        for update in [watch.volumes.next().await, watch.inventory.next().await] {
            watch.apply(&update);
        }
        watch
    }

    /// Reads the record of a volume, the registration of its holder, and the registrations and replicas of
    /// these machines.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn volume(
        &self,
        name: &VolumeName,
        holder: &MachineId,
        replicas: &[&MachineId],
    ) -> Result<Cluster, Error> {
        let replica =
            |&machine: &&MachineId| self.key_range::<Replica>(&(machine.clone(), name.clone()));
        let mut ranges: Vec<Range> = replicas.iter().map(replica).collect();
        ranges.push(self.key_range::<VolumeRecord>(name));
        let machines = replicas.iter().copied().chain([holder]);
        ranges.extend(machines.map(|machine| self.key_range::<records::Machine>(machine)));
        let (revision, found) = self.read_ranges("reading a volume", 0, &ranges).await?;
        Ok(self.to_cluster(revision, &found))
    }

    /// Reads the record about the backups of a unit.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn backup_record(&self, unit: &UnitName) -> Result<BackupRecord, Error> {
        let ranges = [self.key_range::<BackupRecord>(unit)];
        let (revision, found) = self.read_ranges("reading backups", 0, &ranges).await?;
        let backups = self.to_cluster(revision, &found).volumes.backups;
        Ok(backups.get(unit).cloned().unwrap_or_default())
    }

    /// Reads the registrations of some machines, and their conditions about some subjects.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn machines_with_conditions(
        &self,
        machines: &[MachineId],
        subjects: &[Subject],
    ) -> Result<Cluster, Error> {
        let mut ranges = Vec::new();
        for machine in machines {
            ranges.push(self.key_range::<records::Machine>(machine));
            for subject in subjects {
                ranges.push(self.key_range::<Condition>(&(machine.clone(), subject.clone())));
            }
        }
        let (revision, found) = self.read_ranges("reading machines", 0, &ranges).await?;
        Ok(self.to_cluster(revision, &found))
    }

    /// Writes the inventory of a machine.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_inventory(
        &self,
        machine: &MachineId,
        inventory: &Inventory,
    ) -> Result<(), Error> {
        let txn = Txn::new().and_then([self.keyspace.put(machine, inventory)]);
        self.etcd.txn("writing an inventory", txn).await.map(drop)
    }
}

impl VolumeWatch {
    /// Returns the records.
    pub fn records(&self) -> &VolumeRecords {
        &self.cluster.volumes
    }

    /// Waits for changes and applies all that have arrived. Cancel safe.
    pub async fn changed(&mut self) {
        tokio::select! {
            update = self.volumes.next() => self.update_volumes(update),
            update = self.inventory.next() => self.update_inventory(&update),
        }
    }

    fn update_inventory(&mut self, update: &RangeUpdate) {
        if update.is_complete {
            self.cluster.volumes.inventories = Default::default();
        }
        self.apply(update);
    }

    /// Applies `first` and the updates that are queued behind it. A complete update replaces all
    /// records.
    fn update_volumes(&mut self, first: RangeUpdate) {
        let mut next = Some(first);
        while let Some(update) = next {
            if update.is_complete {
                self.cluster.volumes.all = Default::default();
            }
            self.apply(&update);
            next = self.volumes.try_next();
        }
    }

    fn apply(&mut self, update: &RangeUpdate) {
        for event in &update.changes {
            if let Some(change) = self.registry.keyspace.change(&event.record, event.deleted) {
                self.cluster.apply(change);
            }
        }
    }
}

impl Membership {
    /// Writes the record of a volume. Returns false if it has changed since `record.revision`, or the
    /// membership has ended.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_volume(
        &self,
        name: &VolumeName,
        record: &VolumeRecord,
        event: Option<Event>,
    ) -> Result<bool, Error> {
        let keyspace = &self.registry.keyspace;
        let unchanged = compare::written_at(keyspace.key::<VolumeRecord>(name), record.revision);
        self.write_as_member(
            "writing a volume",
            vec![unchanged],
            keyspace.put(name, record),
            event,
        )
        .await
    }

    /// Like [`put_volume`](Self::put_volume), but only while the previous `holder` is not
    /// registered. Suppose that m2 takes over from the lost m1, and the request is delayed. m1
    /// registers again, reads that it is still the holder, and uses the volume. The record is
    /// unchanged, so only this condition refuses the request of m2.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn take_over_volume(
        &self,
        name: &VolumeName,
        record: &VolumeRecord,
        holder: &MachineId,
        event: Option<Event>,
    ) -> Result<bool, Error> {
        let keyspace = &self.registry.keyspace;
        let unchanged = compare::written_at(keyspace.key::<VolumeRecord>(name), record.revision);
        let conditions = vec![unchanged, self.registry.is_unregistered(holder)];
        let write = keyspace.put(name, record);
        self.write_as_member("taking a volume over", conditions, write, event)
            .await
    }

    /// Publishes or withdraws this machine's replica of a volume.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_replica(
        &self,
        name: &VolumeName,
        replica: Option<&Replica>,
    ) -> Result<bool, Error> {
        let (keyspace, id) = (
            &self.registry.keyspace,
            (self.machine.id.clone(), name.clone()),
        );
        let write = match replica {
            Some(replica) => keyspace.put_on_lease(&id, replica, self.lease),
            None => keyspace.delete::<Replica>(&id),
        };
        self.write_as_member("publishing a replica", Vec::new(), write, None)
            .await
    }

    /// Writes the record about the backups of a unit.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_backup_record(
        &self,
        unit: &UnitName,
        record: &BackupRecord,
        event: Option<Event>,
    ) -> Result<bool, Error> {
        let write = self.registry.keyspace.put(unit, record);
        self.write_as_member("recording a backup", Vec::new(), write, event)
            .await
    }

    /// Writes a record and its event. Returns false if a condition fails or the membership has
    /// ended.
    async fn write_as_member(
        &self,
        operation: &'static str,
        mut conditions: Vec<Compare>,
        write: TxnOp,
        event: Option<Event>,
    ) -> Result<bool, Error> {
        conditions.push(self.is_registered());
        let events = self.event_batch(Vec::from_iter(event));
        let events = events.map(|batch| batch.put(&self.registry));
        let writes = Vec::from_iter(events.into_iter().chain([write]));
        let txn = Txn::new().when(conditions).and_then(writes);
        Ok(self.registry.etcd.txn(operation, txn).await?.succeeded())
    }
}
