//! One machine's schedule, as that machine follows it.
//!
//! A machine stops units only if the schedule's generation and epoch are its present ones. The
//! *generation* is the revision at which the machine registered, and rises when it returns after
//! losing its lease. The *epoch* rises after the records were lost or restored.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_access::{RangeUpdate, RangeWatch};
use etcd_client::{Compare, KeyValue, Txn, TxnOp};
use model::{Assignment, MachineId};
use unitfile::UnitName;

use crate::records::{self, Keyspace};
use crate::{Error, MAX_TXN_OPS, MemberError, Membership, Registry, compare};

/// The schedule of one machine, as of the last [`changed`](ScheduleWatch::changed). Keeps its
/// content while etcd is unreachable.
pub struct ScheduleWatch {
    /// The units that the machine runs.
    pub assignments: BTreeMap<UnitName, Assignment>,
    /// The units that the machine is ordered to stop and remove, with the revision of each order.
    pub removals: BTreeMap<UnitName, i64>,
    /// The generation of the machine's registration that the schedule was decided for.
    pub generation: Option<i64>,
    /// The epoch in which the schedule was decided.
    pub epoch: u64,
    machine: MachineId,
    watch: RangeWatch,
    keyspace: Arc<Keyspace>,
}

impl Registry {
    /// Watches the schedule of a machine. Waits for its current content, through any outage.
    #[boxed::future]
    pub async fn watch_schedule(&self, machine: &MachineId) -> ScheduleWatch {
        let range = self.keyspace.schedule_of(machine);
        let mut schedule = ScheduleWatch {
            assignments: BTreeMap::new(),
            removals: BTreeMap::new(),
            generation: None,
            epoch: 0,
            machine: machine.clone(),
            watch: RangeWatch::small(self.etcd.clone(), range),
            keyspace: self.keyspace.clone(),
        };
        schedule.changed().await;
        schedule
    }
}

impl ScheduleWatch {
    /// Waits for changes and applies all that have arrived. Cancel safe.
    pub async fn changed(&mut self) {
        let first = self.watch.next().await;
        self.apply_update(first);
        while let Some(update) = self.watch.try_next() {
            self.apply_update(update);
        }
    }

    /// Whether the watch is connected, so that changes arrive at once.
    pub fn is_connected(&self) -> bool {
        self.watch.is_connected()
    }

    fn apply_update(&mut self, update: RangeUpdate) {
        if update.is_complete {
            self.assignments.clear();
            self.removals.clear();
            (self.generation, self.epoch) = (None, 0);
        }
        for change in update.changes {
            self.apply(&change.record, change.deleted);
        }
    }

    /// Applies a record. A malformed one counts as deleted.
    fn apply(&mut self, record: &KeyValue, deleted: bool) {
        let keyspace = self.keyspace.clone();
        if let Some((machine, unit)) = keyspace.id::<records::Assignment>(record.key()) {
            if machine == self.machine {
                self.apply_assignment(unit, record, deleted);
            }
        } else if let Some(machine) = keyspace.id::<records::ScheduleHeader>(record.key())
            && machine == self.machine
        {
            let header = (!deleted)
                .then(|| keyspace.decode::<records::ScheduleHeader>(record))
                .flatten()
                .map(|header| header.value);
            self.generation = header.as_ref().map(|header| header.generation);
            self.epoch = header.map_or(0, |header| header.epoch);
        }
    }

    fn apply_assignment(&mut self, unit: UnitName, record: &KeyValue, deleted: bool) {
        self.assignments.remove(&unit);
        self.removals.remove(&unit);
        if deleted {
            return;
        }
        let Some(stored) = self.keyspace.decode::<records::Assignment>(record) else {
            return;
        };
        match stored.value.into_assignment() {
            Some(assignment) => drop(self.assignments.insert(unit, assignment)),
            None => drop(self.removals.insert(unit, stored.mod_revision)),
        }
    }
}

impl Membership {
    /// Deletes orders to remove units, given with their revisions, after the machine has carried
    /// them out. An order whose revision has changed stays: the unit may have been assigned again.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn confirm_removals(
        &self,
        orders: &BTreeMap<UnitName, i64>,
    ) -> Result<(), MemberError> {
        let orders: Vec<(&UnitName, &i64)> = orders.iter().collect();
        for batch in orders.chunks(MAX_TXN_OPS) {
            // one changed order fails the whole batch, so try each order alone then
            if !self.delete_removals(batch).await? && batch.len() > 1 {
                for order in batch.chunks(1) {
                    self.delete_removals(order).await?;
                }
            }
        }
        Ok(())
    }

    /// Deletes orders if all of them are unchanged. Returns whether they were.
    async fn delete_removals(&self, orders: &[(&UnitName, &i64)]) -> Result<bool, Error> {
        let key = |unit: &UnitName| self.assignment_key(unit);
        let unchanged: Vec<Compare> = orders
            .iter()
            .map(|&(unit, revision)| compare::written_at(key(unit), *revision))
            .collect();
        let deletions: Vec<TxnOp> = orders
            .iter()
            .map(|(unit, _)| TxnOp::delete(key(unit), None))
            .collect();
        let txn = Txn::new().when(unchanged).and_then(deletions);
        let response = self.registry.etcd.txn("confirming removals", txn).await?;
        Ok(response.succeeded())
    }
}
