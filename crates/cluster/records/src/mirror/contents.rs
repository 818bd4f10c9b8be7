//! What the mirror holds, and how the updates of a watch change that.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_access::{KeyChange, RangeUpdate};
use etcd_client::KeyValue;
use model::run::RunLog;
use model::{ChangeSet, Cluster, MachineId, RecordChange};

use crate::decoding::without_delaying_others;
use crate::records::{self, Events, Keyspace, Malformed};

/// The decoded records at one revision. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Contents {
    pub(super) cluster: Cluster,
    /// The lease of each registered machine.
    pub(super) leases: Arc<BTreeMap<MachineId, i64>>,
    /// How many event records the watch has delivered.
    pub(super) event_records: u64,
    /// How many keys the listed ranges have, including those that the mirror does not decode.
    pub(super) keys: i64,
}

impl Contents {
    /// Applies what a watch has delivered, and adds the items that it affects to `affected`.
    pub(super) fn apply_update(
        &mut self,
        keyspace: &Keyspace,
        update: RangeUpdate,
        affected: &mut ChangeSet,
    ) {
        let bytes = update
            .changes
            .iter()
            .map(|change| change.record.value().len())
            .sum();
        without_delaying_others(bytes, || {
            if update.is_complete {
                self.keys = i64::try_from(update.changes.len()).unwrap_or(i64::MAX);
                self.replace_all(keyspace, &update.changes);
                *affected = ChangeSet::All;
            } else {
                for change in update.changes {
                    self.apply(keyspace, &change, affected);
                }
            }
        });
        self.cluster.revision = update.revision;
    }

    /// Replaces the content with a complete listing. Malformed records are handled last, because a
    /// unit without a previous value falls back to its assignment in the new content.
    fn replace_all(&mut self, keyspace: &Keyspace, records: &[KeyChange]) {
        let previous = std::mem::take(&mut self.cluster);
        let previous_leases = std::mem::take(&mut self.leases);
        let mut malformed = Vec::new();
        for KeyChange { record, .. } in records {
            match Self::decode(keyspace, record, &previous) {
                Ok(Some(change)) => {
                    self.update_leases(&change, record.lease());
                    self.cluster.apply(change);
                }
                Ok(None) => {}
                Err(Malformed) => malformed.push(record.key()),
            }
        }
        for key in malformed {
            let last_known = keyspace
                .last_known(key, &previous)
                .or_else(|| keyspace.last_known(key, &self.cluster));
            let Some(change) = last_known else {
                continue;
            };
            if let RecordChange::Machine(machine, _) = &change {
                let lease = previous_leases.get(machine).copied();
                self.update_leases(&change, lease.unwrap_or_default());
            }
            self.cluster.apply(change);
        }
    }

    fn apply(&mut self, keyspace: &Keyspace, change: &KeyChange, affected: &mut ChangeSet) {
        let KeyChange { record, deleted } = change;
        if keyspace.is_in_range::<Events>(record.key()) {
            self.event_records += u64::from(!deleted);
            return;
        }
        if !keyspace.is_in_range::<RunLog>(record.key()) {
            self.keys += if *deleted {
                -1
            } else {
                i64::from(record.version() == 1)
            };
        }
        let record_change = if *deleted {
            keyspace.deleted(record.key())
        } else {
            match Self::decode(keyspace, record, &self.cluster) {
                Ok(change) => change,
                Err(Malformed) => {
                    let last_known = keyspace.last_known(record.key(), &self.cluster);
                    // keep the last valid value; without one, the record counts as deleted
                    match last_known {
                        Some(_) => None,
                        None => keyspace.deleted(record.key()),
                    }
                }
            }
        };
        if let Some(record_change) = record_change {
            self.update_leases(&record_change, record.lease());
            self.cluster.apply_tracked(record_change, affected);
        }
    }

    /// Decodes a written record. Unit files are immutable and often written again: one that `known`
    /// contains is not parsed.
    fn decode(
        keyspace: &Keyspace,
        record: &KeyValue,
        known: &Cluster,
    ) -> Result<Option<RecordChange>, Malformed> {
        if let Some(hash) = keyspace.id::<records::File>(record.key())
            && let Some(known_file) = known.files.get(&hash)
            && let Some(stored) = keyspace.decode::<records::File>(record)
            && let Some(file) = stored.reuse(hash, known_file)
        {
            return Ok(Some(RecordChange::File(hash, Some(file))));
        }
        keyspace.written(record)
    }

    fn update_leases(&mut self, change: &RecordChange, lease: i64) {
        match change {
            RecordChange::Machine(id, Some(_)) => {
                _ = Arc::make_mut(&mut self.leases).insert(id.clone(), lease);
            }
            RecordChange::Machine(id, None) => drop(Arc::make_mut(&mut self.leases).remove(id)),
            _ => {}
        }
    }
}
