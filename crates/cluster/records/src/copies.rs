//! The copies of the files of units: which manifests are needed, and which machines have them.
//!
//! A *manifest* lists the shipped files of a unit. A *copy* is a manifest with all those files on
//! one machine.

use std::collections::BTreeMap;

use etcd_access::{Error, Range, RangeUpdate, RangeWatch};
use etcd_client::{KeyValue, Txn, TxnOp};
use model::content::{Copies, CopyRecord, Digest};
use model::files::manifests;
use model::{MachineId, RecordChange, SharedMap};
use unitfile::Hash;

use crate::{MAX_TXN_OPS, Membership, Registry, records};

/// The records about copies, as of the last [`changed`](CopyWatch::changed). Keeps its content
/// while etcd is unreachable.
///
/// It follows unit files and machines only [on request](CopyWatch::follow_cluster), so that a
/// cluster without files does not send every unit file to every machine.
pub struct CopyWatch {
    registry: Registry,
    records: Records,
    copies: RangeWatch,
    /// The watches of unit files and of machines.
    cluster: Option<(RangeWatch, RangeWatch)>,
}

/// The decoded records.
#[derive(Default)]
struct Records {
    copies: Copies,
    /// The manifest of each unit file that has one.
    manifests: SharedMap<Hash, Vec<Digest>>,
    /// The lease of each record about a copy.
    leases: BTreeMap<(Digest, MachineId), i64>,
}

/// The kinds of records that a [`CopyWatch`] follows.
#[derive(Clone, Copy)]
enum Watched {
    Copies,
    Files,
    Machines,
}

impl Registry {
    /// Watches the records about copies. Waits for their current content, through any outage.
    #[boxed::future]
    pub async fn watch_copies(&self) -> CopyWatch {
        let range = self.keyspace.range::<CopyRecord>();
        let mut watch = CopyWatch {
            registry: self.clone(),
            records: Records::default(),
            copies: RangeWatch::small(self.etcd.clone(), range),
            cluster: None,
        };
        watch.changed().await;
        watch
    }

    /// Reads the machines and their records about copies. [`Copies::named`] stays empty.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn copies(&self) -> Result<Copies, Error> {
        let ranges = [
            self.keyspace.range::<CopyRecord>(),
            self.keyspace.range::<records::Machine>(),
        ];
        let (_, found) = self.read_ranges("reading copies", 0, &ranges).await?;
        let mut records = Records::default();
        for record in &found {
            let deleted = false;
            records.apply(self, record, deleted);
        }
        Ok(records.copies)
    }
}

impl CopyWatch {
    /// Returns the records.
    pub fn copies(&self) -> &Copies {
        &self.records.copies
    }

    /// Whether changes arrive at once.
    pub fn is_connected(&self) -> bool {
        let mut cluster = self.cluster.iter();
        self.copies.is_connected() && cluster.all(|(files, _)| files.is_connected())
    }

    /// Follows unit files and machines from now on. Waits for them, through any outage.
    #[boxed::future]
    pub async fn follow_cluster(&mut self) {
        if self.cluster.is_some() {
            return;
        }
        let Registry { etcd, keyspace, .. } = &self.registry;
        let watch = |range: Range| RangeWatch::large(etcd.clone(), range.clone(), vec![range]);
        let mut files = watch(keyspace.range::<records::File>());
        let mut machines = watch(keyspace.range::<records::Machine>());
        self.apply_update(Watched::Files, files.next().await);
        self.apply_update(Watched::Machines, machines.next().await);
        self.cluster = Some((files, machines));
    }

    /// Waits for changes and applies all that have arrived. A unit file without a manifest does not
    /// end the wait. Cancel safe.
    pub async fn changed(&mut self) {
        let mut matters = false;
        while !matters {
            let (watched, update) = match &mut self.cluster {
                None => (Watched::Copies, self.copies.next().await),
                Some((files, machines)) => tokio::select! {
                    update = self.copies.next() => (Watched::Copies, update),
                    update = files.next() => (Watched::Files, update),
                    update = machines.next() => (Watched::Machines, update),
                },
            };
            matters = self.apply_update(watched, update);
            while let Some((watched, update)) = self.try_next() {
                matters |= self.apply_update(watched, update);
            }
        }
    }

    fn try_next(&mut self) -> Option<(Watched, RangeUpdate)> {
        if let Some(update) = self.copies.try_next() {
            return Some((Watched::Copies, update));
        }
        let (files, machines) = self.cluster.as_mut()?;
        match files.try_next() {
            Some(update) => Some((Watched::Files, update)),
            None => Some((Watched::Machines, machines.try_next()?)),
        }
    }

    /// Returns whether the update may have changed the records.
    fn apply_update(&mut self, watched: Watched, update: RangeUpdate) -> bool {
        let known = &mut self.records;
        let previous = known.manifests.clone();
        if update.is_complete {
            known.clear(watched);
        }
        for change in update.changes {
            known.apply(&self.registry, &change.record, change.deleted);
        }
        let has_other_manifests = !previous.is_same(&known.manifests);
        if has_other_manifests {
            known.copies.named = known.manifests.values().flatten().copied().collect();
        }
        has_other_manifests || update.is_complete || !matches!(watched, Watched::Files)
    }
}

impl Records {
    fn clear(&mut self, watched: Watched) {
        match watched {
            Watched::Copies => {
                self.copies.records.clear();
                self.leases.clear();
            }
            Watched::Files => self.manifests = SharedMap::default(),
            Watched::Machines => {
                self.copies.machines.clear();
                self.copies.zones.clear();
            }
        }
    }

    /// Applies a record. A unit file or a machine that becomes malformed keeps its last value.
    fn apply(&mut self, registry: &Registry, record: &KeyValue, deleted: bool) {
        let keyspace = &registry.keyspace;
        if let Some(id) = keyspace.id::<CopyRecord>(record.key()) {
            let stored = (!deleted).then(|| keyspace.decode::<CopyRecord>(record));
            let value = stored
                .flatten()
                .map(|stored| (stored.value, record.lease()));
            return self.apply_copy(id, value);
        }
        match keyspace.change(record, deleted) {
            Some(RecordChange::File(hash, file)) => {
                let named = file.map(|record| Vec::from_iter(manifests(&record.file)));
                self.manifests
                    .set(hash, named.filter(|named| !named.is_empty()));
            }
            Some(RecordChange::Machine(id, Some(machine))) if Copies::can_keep(&machine) => {
                self.copies.zones.remove(&id);
                if !machine.zone.is_empty() {
                    self.copies.zones.insert(id.clone(), machine.zone.clone());
                }
                self.copies.machines.insert(id);
            }
            Some(RecordChange::Machine(id, _)) => {
                self.copies.machines.remove(&id);
                self.copies.zones.remove(&id);
            }
            _ => {}
        }
    }

    fn apply_copy(&mut self, id: (Digest, MachineId), value: Option<(CopyRecord, i64)>) {
        let (manifest, machine) = &id;
        let of_manifest = self.copies.records.entry(*manifest).or_default();
        if let Some((record, lease)) = value {
            of_manifest.insert(machine.clone(), record);
            self.leases.insert(id, lease);
            return;
        }
        of_manifest.remove(machine);
        if of_manifest.is_empty() {
            self.copies.records.remove(manifest);
        }
        self.leases.remove(&id);
    }
}

impl Membership {
    /// Makes `desired` this machine's records about copies, by writing what differs from `known`.
    /// Writes nothing if the membership has ended.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn publish_copies(
        &self,
        desired: &BTreeMap<Digest, CopyRecord>,
        known: &CopyWatch,
    ) -> Result<(), Error> {
        let (keyspace, machine) = (&self.registry.keyspace, &self.machine.id);
        let Records { copies, leases, .. } = &known.records;
        let mut writes: Vec<TxnOp> = Vec::new();
        for (manifest, record) in desired {
            let id = (*manifest, machine.clone());
            let stored = copies
                .records
                .get(manifest)
                .and_then(|holders| holders.get(machine));
            if stored != Some(record) || leases.get(&id) != Some(&self.lease) {
                writes.push(keyspace.put_on_lease(&id, record, self.lease));
            }
        }
        let obsolete = leases.keys();
        let obsolete = obsolete
            .filter(|(manifest, holder)| holder == machine && !desired.contains_key(manifest));
        writes.extend(obsolete.map(|id| keyspace.delete::<CopyRecord>(id)));
        for batch in writes.chunks(MAX_TXN_OPS) {
            let txn = Txn::new().when([self.is_registered()]).and_then(batch);
            self.registry.etcd.txn("publishing copies", txn).await?;
        }
        Ok(())
    }
}
