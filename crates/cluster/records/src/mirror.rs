//! A copy of all records that is kept up to date.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_access::{KeyChange, RangeUpdate, RangeWatch};
use etcd_client::KeyValue;
use model::ChangeSet;
use model::{Cluster, MachineId, RecordChange};

use crate::Registry;
use crate::decoding::without_delaying_others;
use crate::records::{self, Events, Keyspace, Malformed};

/// Whether a mirror keeps a record.
type Filter = fn(&RecordChange) -> bool;

/// All records except events and run logs, as of the last [`changed`](Mirror::changed). Keeps its
/// content while etcd is unreachable.
///
/// A record that becomes malformed keeps its last valid value, except the leader's own records:
/// they count as deleted, so that the leader writes them again.
pub struct Mirror {
    cluster: Arc<Cluster>,
    is_kept: Filter,
    leases: BTreeMap<MachineId, i64>,
    event_records_written: u64,
    watch: RangeWatch,
    keyspace: Arc<Keyspace>,
}

impl Registry {
    /// Creates a mirror. Waits for its initial content, through any outage.
    #[boxed::future]
    pub async fn mirror(&self) -> Mirror {
        self.partial_mirror(|_| true).await
    }

    /// Creates a mirror that receives all records, but keeps only some.
    #[boxed::future]
    pub async fn partial_mirror(&self, is_kept: Filter) -> Mirror {
        let listed = self.keyspace.everything_except_history();
        let watched = self.keyspace.everything();
        let mut mirror = Mirror {
            cluster: Arc::default(),
            is_kept,
            leases: BTreeMap::new(),
            event_records_written: 0,
            watch: RangeWatch::large(self.etcd.clone(), watched, listed),
            keyspace: self.keyspace.clone(),
        };
        mirror.changed().await;
        mirror
    }
}

impl Mirror {
    /// Returns the records.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the records as they are now. They are copied only if they change while the result exists.
    pub fn share(&self) -> Arc<Cluster> {
        Arc::clone(&self.cluster)
    }

    /// See [`RangeWatch::request_progress`].
    pub fn request_progress(&self) {
        self.watch.request_progress();
    }

    /// Returns the lease of each registered machine.
    pub fn leases(&self) -> &BTreeMap<MachineId, i64> {
        &self.leases
    }

    /// Returns about how many event records were written since the mirror was created. It does not
    /// keep them, and misses those that are written while the records are listed again.
    pub fn event_records_written(&self) -> u64 {
        self.event_records_written
    }

    /// Waits for changes, applies all that have arrived, and returns what they affect. Cancel safe.
    pub async fn changed(&mut self) -> ChangeSet {
        let first = self.watch.next().await;
        let mut affected = ChangeSet::default();
        self.apply_update(first, &mut affected);
        while let Some(update) = self.watch.try_next() {
            self.apply_update(update, &mut affected);
        }
        affected
    }

    /// Whether the mirror is connected, so that changes arrive at once.
    pub fn is_connected(&self) -> bool {
        self.watch.is_connected()
    }

    fn apply_update(&mut self, update: RangeUpdate, affected: &mut ChangeSet) {
        let bytes = update
            .changes
            .iter()
            .map(|change| change.record.value().len())
            .sum();
        without_delaying_others(bytes, || {
            if update.is_complete {
                self.replace_all(&update.changes);
                *affected = ChangeSet::All;
            } else {
                for change in update.changes {
                    self.apply(&change, affected);
                }
            }
        });
        Arc::make_mut(&mut self.cluster).revision = update.revision;
    }

    /// Replaces the content with a complete listing. Malformed records are handled last, because a
    /// unit without a previous value falls back to its assignment in the new content.
    fn replace_all(&mut self, records: &[KeyChange]) {
        let previous = std::mem::take(&mut self.cluster);
        let previous_leases = std::mem::take(&mut self.leases);
        let mut malformed = Vec::new();
        for KeyChange { record, .. } in records {
            match self.decode(record, &previous) {
                Ok(Some(change)) => {
                    self.update_leases(&change, record.lease());
                    Arc::make_mut(&mut self.cluster).apply(change);
                }
                Ok(None) => {}
                Err(Malformed) => malformed.push(record.key()),
            }
        }
        for key in malformed {
            let last_known = self
                .keyspace
                .last_known(key, &previous)
                .or_else(|| self.keyspace.last_known(key, &self.cluster));
            let Some(change) = last_known else {
                continue;
            };
            if let RecordChange::Machine(machine, _) = &change {
                let lease = previous_leases.get(machine).copied();
                self.update_leases(&change, lease.unwrap_or_default());
            }
            Arc::make_mut(&mut self.cluster).apply(change);
        }
    }

    fn apply(&mut self, change: &KeyChange, affected: &mut ChangeSet) {
        let KeyChange { record, deleted } = change;
        if self.keyspace.is_in_range::<Events>(record.key()) {
            self.event_records_written += u64::from(!deleted);
            return;
        }
        let record_change = if *deleted {
            self.keyspace.deleted(record.key())
        } else {
            match self.decode(record, &self.cluster) {
                Ok(change) => change,
                Err(Malformed) => {
                    let last_known = self.keyspace.last_known(record.key(), &self.cluster);
                    // keep the last valid value; without one, the record counts as deleted
                    match last_known {
                        Some(_) => None,
                        None => self.keyspace.deleted(record.key()),
                    }
                }
            }
        };
        if let Some(record_change) = record_change {
            self.update_leases(&record_change, record.lease());
            Arc::make_mut(&mut self.cluster).apply_tracked(record_change, affected);
        }
    }

    /// Decodes a written record. Unit files are immutable and often written again: one that `known`
    /// contains is not parsed.
    fn decode(
        &self,
        record: &KeyValue,
        known: &Cluster,
    ) -> Result<Option<RecordChange>, Malformed> {
        if let Some(hash) = self.keyspace.id::<records::File>(record.key())
            && let Some(known_file) = known.files.get(&hash)
            && let Some(stored) = self.keyspace.decode::<records::File>(record)
            && let Some(file) = stored.reuse(hash, known_file)
        {
            return Ok(Some(RecordChange::File(hash, Some(file))));
        }
        Ok(self.keyspace.written(record)?.filter(self.is_kept))
    }

    fn update_leases(&mut self, change: &RecordChange, lease: i64) {
        match change {
            RecordChange::Machine(id, Some(_)) => drop(self.leases.insert(id.clone(), lease)),
            RecordChange::Machine(id, None) => drop(self.leases.remove(id)),
            _ => {}
        }
    }
}
