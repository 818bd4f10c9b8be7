//! Multi-version storage: all versions of all keys since the last compaction, by key and by
//! revision.
//!
//! As in etcd, each command that writes increments the revision of the whole store, and a deletion
//! is a record as well (a *tombstone*). A compaction at revision C keeps the last version of each
//! key up to C, unless it is a tombstone of an earlier revision.
//!
//! For example, a key is written at 3 and 5, and deleted at 8. A compaction at 6 keeps 5 and 8. One
//! at 8 keeps only the tombstone, which a watch from 8 on must receive. One at 9 removes the key.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use prost::bytes::Bytes;

use super::key_range::KeyRange;
use super::reclaimable::Reclaimable;
use crate::proto::mvccpb::KeyValue;

/// The approximate size of a record in memory, without key and value.
const RECORD_OVERHEAD: usize = 256;

/// All keys with their versions since the last compaction.
#[derive(Debug, Clone)]
pub(crate) struct MvccStore {
    revision: i64,
    /// The revision of the last compaction; -1 if there was none.
    compacted: i64,
    /// The versions of each key, oldest first. Never empty.
    keys: BTreeMap<Bytes, Vec<Arc<Record>>>,
    /// The records from revision `compacted` on, oldest first.
    history: VecDeque<Arc<Record>>,
    /// The approximate size of all records in memory.
    bytes: usize,
    reclaimable: Reclaimable,
}

/// One version of one key. `kv.version` is 0 in a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Record {
    pub(crate) kv: KeyValue,
    /// The sub revision: the position within a transaction.
    pub(crate) sub: u32,
}

/// Identifies a [`Record`] without keeping its value in memory.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RecordId {
    key: Bytes,
    pub(crate) revision: i64,
    pub(crate) sub: u32,
}

impl Record {
    pub(crate) fn id(&self) -> RecordId {
        RecordId {
            key: self.kv.key.clone(),
            revision: self.kv.mod_revision,
            sub: self.sub,
        }
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.kv.version == 0
    }

    pub(crate) fn size(&self) -> usize {
        size(&self.kv)
    }
}

/// The approximate size of a version of a key in memory.
pub(crate) fn size(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len() + RECORD_OVERHEAD
}

impl Default for MvccStore {
    fn default() -> Self {
        Self {
            revision: 1,
            compacted: -1,
            keys: BTreeMap::new(),
            history: VecDeque::new(),
            bytes: 0,
            reclaimable: Reclaimable::default(),
        }
    }
}

impl MvccStore {
    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    pub(crate) fn set_revision(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
    }

    pub(crate) fn compacted(&self) -> i64 {
        self.compacted
    }

    /// The approximate size of all records in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The part of [`bytes`](Self::bytes) that a compaction at the latest revision frees.
    pub(crate) fn reclaimable(&self) -> &Reclaimable {
        &self.reclaimable
    }

    pub(crate) fn set_compacted(&mut self, revision: i64) {
        self.compacted = revision;
        self.reclaimable.compacted(revision);
        self.trim_history();
    }

    /// Adds the newest record.
    pub(crate) fn insert(&mut self, record: Arc<Record>) {
        let revision = record.kv.mod_revision;
        self.revision = revision;
        self.bytes += record.size();
        let versions = self.keys.entry(record.kv.key.clone()).or_default();
        if revision > self.compacted {
            // a value becomes reclaimable when it is replaced, and a tombstone at once
            let replaced_value = versions.last().filter(|last| !last.is_tombstone());
            let mut reclaimable = replaced_value.map_or(0, |value| value.size());
            if record.is_tombstone() {
                reclaimable += record.size();
            }
            self.reclaimable.add(revision, reclaimable);
        }
        versions.push(record.clone());
        if revision >= self.compacted {
            self.history.push_back(record);
        }
    }

    /// The latest version of a key.
    pub(crate) fn latest(&self, key: &[u8]) -> Option<&KeyValue> {
        self.keys
            .get(key)
            .and_then(|versions| live(versions, self.revision))
    }

    /// The version of a key before `revision`, unless it was compacted.
    pub(crate) fn before(&self, key: &[u8], revision: i64) -> Option<&KeyValue> {
        self.keys
            .get(key)
            .and_then(|versions| live(versions, revision - 1))
    }

    /// The keys of a range at `revision`, sorted.
    pub(crate) fn scan<'a>(
        &'a self,
        range: &KeyRange,
        revision: i64,
    ) -> impl Iterator<Item = &'a KeyValue> + use<'a> {
        let found = self.keys.range::<[u8], _>(range.bounds());
        found.filter_map(move |(_, versions)| live(versions, revision))
    }

    /// The records from revision `from` on, oldest first.
    pub(crate) fn since(&self, from: i64) -> impl Iterator<Item = &Arc<Record>> {
        let start = self
            .history
            .partition_point(|record| record.kv.mod_revision < from);
        self.history.range(start..)
    }

    /// All records, oldest first.
    pub(crate) fn records(&self) -> Vec<Arc<Record>> {
        let mut records: Vec<_> = self.keys.values().flatten().cloned().collect();
        records.sort_by_key(|record| (record.kv.mod_revision, record.sub));
        records
    }

    /// Removes the versions that are only visible before `revision`, and returns them.
    ///
    /// Only keys written since the last compaction are visited, so the cost does not depend on the
    /// size of the store.
    pub(crate) fn compact(&mut self, revision: i64) -> Vec<Arc<Record>> {
        let mut touched: Vec<Bytes> = self
            .history
            .iter()
            .take_while(|record| record.kv.mod_revision <= revision)
            .map(|record| record.kv.key.clone())
            .collect();
        touched.sort_unstable();
        touched.dedup();
        let removed: Vec<_> = touched
            .iter()
            .flat_map(|key| self.compact_key(key, revision))
            .collect();
        self.bytes -= removed.iter().map(|record| record.size()).sum::<usize>();
        self.set_compacted(revision);
        removed
    }

    /// Removes a record that a compaction has removed, when a state is restored.
    pub(crate) fn forget(&mut self, id: &RecordId) {
        if let Some(versions) = self.keys.get_mut(&id.key) {
            let removed = versions.extract_if(.., |known| known.kv.mod_revision == id.revision);
            self.bytes -= removed.map(|record| record.size()).sum::<usize>();
            self.remove_if_empty(&id.key);
        }
    }

    fn compact_key(&mut self, key: &Bytes, revision: i64) -> Vec<Arc<Record>> {
        let Some(versions) = self.keys.get_mut(key) else {
            return Vec::new();
        };
        let old = versions.partition_point(|record| record.kv.mod_revision <= revision);
        // a watch from this revision on must still receive the deletion
        let is_needed = |last: &Record| !last.is_tombstone() || last.kv.mod_revision == revision;
        let keeps_last = old > 0 && is_needed(&versions[old - 1]);
        let removed = versions.drain(..old - usize::from(keeps_last)).collect();
        versions.shrink_to_fit();
        self.remove_if_empty(key);
        removed
    }

    fn remove_if_empty(&mut self, key: &Bytes) {
        if self.keys.get(key).is_some_and(Vec::is_empty) {
            self.keys.remove(key);
        }
    }

    /// Removes the history that no watch can read any more. The records of the compacted revision
    /// itself stay, as far as `keys` still has them.
    fn trim_history(&mut self) {
        let (keys, compacted) = (&self.keys, self.compacted);
        let old = self
            .history
            .partition_point(|record| record.kv.mod_revision <= compacted);
        let kept: Vec<_> = self
            .history
            .drain(..old)
            .filter(|record| record.kv.mod_revision == compacted && is_stored(keys, record))
            .collect();
        kept.into_iter()
            .rev()
            .for_each(|record| self.history.push_front(record));
        self.history.shrink_to(self.history.len() * 2);
    }
}

/// The version of a key that is visible at `revision`.
fn live(versions: &[Arc<Record>], revision: i64) -> Option<&KeyValue> {
    let seen = versions.partition_point(|record| record.kv.mod_revision <= revision);
    let last = versions[..seen].last()?;
    (!last.is_tombstone()).then_some(&last.kv)
}

fn is_stored(keys: &BTreeMap<Bytes, Vec<Arc<Record>>>, record: &Arc<Record>) -> bool {
    keys.get(&record.kv.key)
        .is_some_and(|versions| versions.iter().any(|v| Arc::ptr_eq(v, record)))
}
