//! Writing and destroying units, for the API.
//!
//! Many units share few transactions. Each unit has a precondition. If a transaction fails, its
//! reads show which units did not meet theirs, and the others are written again without them.

use std::collections::{BTreeMap, BTreeSet};

use etcd_access::{Error, txn_records};
use etcd_client::{KeyValue, Txn};
use model::{Event, MachineId, UnitRecord};
use unitfile::{UnitFile, UnitName};

use crate::records::{self, Destroyed, File, MoveRequest, Unit};
use crate::{EventBatch, MAX_TXN_OPS, MemberError, Membership, Registry, compare};

/// Maximum size of the unit files in a transaction. etcd refuses requests of more than 1.5 MiB
/// (`--max-request-bytes`); the rest is left for keys.
const MAX_TXN_BYTES: usize = 1024 * 1024;

/// A unit to write.
#[derive(Debug, Clone)]
pub struct UnitWrite<'a> {
    /// Name of the unit.
    pub name: UnitName,
    /// The record.
    pub record: UnitRecord,
    /// The unit file. It may only be omitted if `precondition` is the revision of a unit with the
    /// same hash: the file is in the records then.
    pub file: Option<&'a UnitFile>,
    /// What must hold for the unit to be written.
    pub precondition: Precondition,
    /// The machine that the unit is moved to, if the leader finds it suitable.
    pub machine: Option<MachineId>,
}

/// Events that are recorded together with the writes of their units.
#[derive(Debug)]
pub struct UnitEvents<'a> {
    /// The machine that writes them.
    pub writer: &'a MachineId,
    /// The event of each unit that has one. The write of such a unit must have no file.
    pub events: BTreeMap<UnitName, Event>,
}

/// What must hold for a unit to be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// Nothing: an existing unit is replaced.
    None,
    /// The unit does not exist.
    Absent,
    /// The unit was last written at this revision.
    Revision(i64),
}

/// The result of writing a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The unit was written at this revision.
    Written(i64),
    /// The precondition does not hold: another client has created, changed or destroyed the unit.
    Conflict,
}

impl Membership {
    /// Writes the given unit files if the records do not have them any more.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn restore_files(&self, files: &[UnitFile]) -> Result<(), MemberError> {
        let registry = &self.registry;
        // remove duplicates: the instances of a template share their file
        let files = BTreeMap::from_iter(files.iter().map(|file| (file.hash(), file)));
        let existing = registry
            .files(&Vec::from_iter(files.keys().copied()))
            .await?;
        for (hash, file) in files {
            if existing.contains_key(&hash) {
                continue;
            }
            let key = registry.keyspace.key::<File>(&hash);
            let txn = Txn::new()
                .when([compare::absent(key)])
                .and_then([registry.keyspace.put(&hash, &File::from(file))]);
            registry.etcd.txn("restoring a unit file", txn).await?;
        }
        Ok(())
    }
}

impl Registry {
    /// Writes units, each in one transaction with its file. Returns the outcomes in the order of
    /// `writes`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time, or refuses a request, such as a unit file of more
    /// than 1.5 MiB. Some of the units may have been written.
    pub async fn put_units(&self, writes: &[UnitWrite<'_>]) -> Result<Vec<WriteOutcome>, Error> {
        self.put_units_with_events(writes, None).await
    }

    /// As [`put_units`](Self::put_units), and records the events of the units that are written.
    ///
    /// # Errors
    /// As [`put_units`](Self::put_units).
    pub async fn put_units_with_events(
        &self,
        writes: &[UnitWrite<'_>],
        events: Option<&UnitEvents<'_>>,
    ) -> Result<Vec<WriteOutcome>, Error> {
        let mut outcomes = vec![WriteOutcome::Conflict; writes.len()];
        for batch in batches(writes) {
            self.put_batch(writes, events, batch, &mut outcomes).await?;
        }
        Ok(outcomes)
    }

    /// Destroys a unit. Returns whether it existed. The leader then orders its machines to remove
    /// it: a machine never stops a unit only because the record is missing.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn destroy_unit(&self, name: &UnitName) -> Result<bool, Error> {
        const DESTROYING: &str = "destroying a unit";
        let key = self.keyspace.key::<Unit>(name);
        loop {
            let response = self.etcd.get(DESTROYING, key.clone()).await?;
            let Some(record) = response.kvs().first() else {
                return Ok(false);
            };
            let txn = Txn::new()
                .when([compare::unchanged(record)])
                .and_then(self.keyspace.destroy(name))
                .or_else([self.keyspace.get::<Unit>(name)]);
            let response = self.etcd.txn(DESTROYING, txn).await?;
            // the unit may also be gone through another client, or an attempt whose answer was lost
            if response.succeeded() || txn_records(&response).is_empty() {
                return Ok(true);
            }
        }
    }

    /// Asks the leader to remove units without a record, or with an inactive one, from the machines
    /// that report them. By itself, it leaves such copies alone: the records may be those of a
    /// backup. Returns whether machines report any of the units.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn destroy_copies(&self, names: &[UnitName]) -> Result<bool, Error> {
        let reported = Vec::from_iter(self.unit_states(names).await?.keys().cloned());
        for names in reported.chunks(MAX_TXN_OPS) {
            let marks = names.iter().map(|it| self.keyspace.put(it, &Destroyed {}));
            let txn = Txn::new().and_then(Vec::from_iter(marks));
            self.etcd.txn("destroying a unit", txn).await?;
        }
        Ok(!reported.is_empty())
    }

    /// Writes the units with the indices in `batch`, except those whose preconditions do not hold.
    async fn put_batch(
        &self,
        writes: &[UnitWrite<'_>],
        events: Option<&UnitEvents<'_>>,
        mut batch: Vec<usize>,
        outcomes: &mut [WriteOutcome],
    ) -> Result<(), Error> {
        while !batch.is_empty() {
            let txn = self.put_txn(writes, events, &batch);
            let response = self.etcd.txn("writing units", txn).await?;
            if response.succeeded() {
                let revision = response.header().map_or(0, |header| header.revision());
                for &index in &batch {
                    outcomes[index] = WriteOutcome::Written(revision);
                }
                return Ok(());
            }
            let found = txn_records(&response);
            // keep only the units whose preconditions hold for the next attempt
            let size_before = batch.len();
            batch.retain(|&index| match self.failure_of(&writes[index], &found) {
                Some(outcome) => {
                    outcomes[index] = outcome;
                    false
                }
                None => true,
            });
            if batch.len() == size_before {
                // all preconditions hold by now
                tracing::debug!("a conflict has resolved itself: writing the units again");
            }
        }
        Ok(())
    }

    fn put_txn(
        &self,
        writes: &[UnitWrite<'_>],
        events: Option<&UnitEvents<'_>>,
        batch: &[usize],
    ) -> Txn {
        let (mut comparisons, mut puts, mut reads) = (Vec::new(), Vec::new(), Vec::new());
        let mut files = BTreeSet::new();
        for write in batch.iter().map(|&index| &writes[index]) {
            let name = &write.name;
            let key = self.keyspace.key::<Unit>(name);
            comparisons.extend(match write.precondition {
                Precondition::None => None,
                Precondition::Absent => Some(compare::absent(key)),
                Precondition::Revision(revision) => Some(compare::written_at(key, revision)),
            });
            if let Some(file) = write.file
                && files.insert(write.record.hash)
            {
                puts.push(self.keyspace.put(&write.record.hash, &File::from(file)));
            }
            if let Some(machine) = write.machine.clone() {
                puts.push(self.keyspace.put(name, &MoveRequest::from(machine)));
            }
            puts.push(self.keyspace.put(name, &Unit::from(&write.record)));
            reads.push(self.keyspace.get::<Unit>(name));
        }
        if let Some(UnitEvents { writer, events }) = events {
            // the events fit into the transaction: `batches` counts an operation for the file of
            // each unit, and a unit with an event has no file
            let events = batch
                .iter()
                .filter_map(|&index| events.get(&writes[index].name));
            let events = EventBatch::new(self, writer, events.cloned().collect());
            puts.extend(events.map(|events| events.put(self)));
        }
        Txn::new().when(comparisons).and_then(puts).or_else(reads)
    }

    /// Returns the outcome of a write that made its transaction fail, or `None` if its precondition
    /// holds.
    fn failure_of(&self, write: &UnitWrite<'_>, found: &[KeyValue]) -> Option<WriteOutcome> {
        let key = self.keyspace.key::<Unit>(&write.name);
        let existing = found.iter().find(|record| record.key() == key.as_bytes());
        let revision = existing.map_or(0, KeyValue::mod_revision);
        let holds = match write.precondition {
            Precondition::None => true,
            Precondition::Absent => existing.is_none(),
            Precondition::Revision(expected) => revision == expected,
        };
        if holds {
            return None;
        }
        // an earlier attempt whose answer was lost has written the unit
        let written = records::encode(&Unit::from(&write.record));
        if existing.is_some_and(|record| record.value() == written) {
            Some(WriteOutcome::Written(revision))
        } else {
            Some(WriteOutcome::Conflict)
        }
    }
}

/// Divides writes into transactions and returns their indices. A transaction has a limited number
/// of operations and a limited size, and contains each unit once.
fn batches(writes: &[UnitWrite<'_>]) -> Vec<Vec<usize>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let (mut operations, mut bytes, mut names) = (0, 0, BTreeSet::new());
    for (index, write) in writes.iter().enumerate() {
        let write_bytes = write
            .file
            .map_or(0, |file| records::encode(&File::from(file)).len());
        // the record, the file, and possibly a request to move
        let write_operations = 2 + usize::from(write.machine.is_some());
        let fits =
            operations + write_operations <= MAX_TXN_OPS && bytes + write_bytes <= MAX_TXN_BYTES;
        if !fits || names.contains(&write.name) {
            batches.push(std::mem::take(&mut batch));
            (operations, bytes) = (0, 0);
            names.clear();
        }
        batch.push(index);
        operations += write_operations;
        bytes += write_bytes;
        names.insert(&write.name);
    }
    batches.push(batch);
    batches
}
