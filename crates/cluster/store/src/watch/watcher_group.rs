//! Finds the watchers of a key, across all streams.
//!
//! Watchers of ranges are indexed by the common prefix of their keys: a write needs only a few
//! lookups, even with thousands of watchers.
//!
//! For example, the range from `unit/` to `unit0` is indexed under `unit`, so each write looks up
//! the first 4 bytes of its key. Each watcher whose range has the key is *marked* in the
//! [`UnsyncedWatchers`] of its stream, whose task then reads the events from the history.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use prost::bytes::Bytes;

use super::UnsyncedWatchers;
use crate::state::KeyRange;

/// All watchers, like etcd's `watcherGroup`.
#[derive(Debug, Default)]
pub(crate) struct WatcherGroup {
    index: Mutex<Index>,
}

#[derive(Debug, Default)]
struct Index {
    /// Watchers of a single key.
    keys: HashMap<Bytes, Vec<Watcher>>,
    /// Watchers of ranges, by the common prefix of their keys.
    prefixes: HashMap<Bytes, Vec<Watcher>>,
    /// The number of watchers by length of their prefix.
    lengths: BTreeMap<usize, usize>,
}

#[derive(Debug, Clone)]
struct Watcher {
    range: KeyRange,
    unsynced: Arc<UnsyncedWatchers>,
    watch: i64,
}

impl WatcherGroup {
    /// Adds a watcher.
    pub(crate) fn add(&self, range: &KeyRange, unsynced: &Arc<UnsyncedWatchers>, watch: i64) {
        let watcher = Watcher {
            range: range.clone(),
            unsynced: Arc::clone(unsynced),
            watch,
        };
        let (mut index, prefix) = (self.index.lock(), range.common_prefix());
        if !range.is_single() {
            *index.lengths.entry(prefix.len()).or_default() += 1;
        }
        let watchers = index.index_for(range).entry(prefix);
        watchers.or_default().push(watcher);
    }

    /// Removes a watcher.
    pub(crate) fn remove(&self, range: &KeyRange, unsynced: &Arc<UnsyncedWatchers>, watch: i64) {
        let is_same = |l: &Watcher| l.watch == watch && Arc::ptr_eq(&l.unsynced, unsynced);
        let (mut index, prefix) = (self.index.lock(), range.common_prefix());
        if !range.is_single() {
            index.remove_prefix_length(prefix.len());
        }
        remove_from(index.index_for(range), &prefix, is_same);
    }

    /// Marks the watchers of a key that was written.
    pub(crate) fn written(&self, key: &[u8], revision: i64) {
        for watcher in self.index.lock().watchers_of(key) {
            watcher.unsynced.mark(watcher.watch, revision);
        }
    }

    /// Marks all watchers, after the whole state was replaced.
    pub(crate) fn replaced(&self, revision: i64) {
        let index = self.index.lock();
        let watchers = index.keys.values().chain(index.prefixes.values()).flatten();
        watchers.for_each(|watcher| watcher.unsynced.mark(watcher.watch, revision));
    }
}

impl Index {
    fn index_for(&mut self, range: &KeyRange) -> &mut HashMap<Bytes, Vec<Watcher>> {
        if range.is_single() {
            &mut self.keys
        } else {
            &mut self.prefixes
        }
    }

    fn watchers_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Watcher> {
        let lengths = self.lengths.keys();
        let lengths = lengths.take_while(|length| **length <= key.len());
        let prefixes = lengths.filter_map(|length| self.prefixes.get(&key[..*length]));
        let by_prefix = prefixes
            .flatten()
            .filter(|watcher| watcher.range.contains(key));
        self.keys.get(key).into_iter().flatten().chain(by_prefix)
    }

    fn remove_prefix_length(&mut self, length: usize) {
        if let Some(count) = self.lengths.get_mut(&length) {
            *count -= 1;
        }
        self.lengths.retain(|_, count| *count > 0);
    }
}

fn remove_from(
    map: &mut HashMap<Bytes, Vec<Watcher>>,
    key: &Bytes,
    is_same: impl Fn(&Watcher) -> bool,
) {
    let Some(watchers) = map.get_mut(key) else {
        return;
    };
    watchers.retain(|watcher| !is_same(watcher));
    if watchers.is_empty() {
        map.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &'static str, end: &'static str) -> KeyRange {
        KeyRange::new(
            Bytes::from_static(key.as_bytes()),
            &Bytes::from_static(end.as_bytes()),
        )
    }

    fn marked(unsynced: &UnsyncedWatchers) -> Vec<(i64, i64)> {
        unsynced.take().into_iter().collect()
    }

    #[test]
    fn a_write_marks_only_the_watchers_of_its_key() {
        let (watchers, unsynced) = (
            WatcherGroup::default(),
            Arc::new(UnsyncedWatchers::default()),
        );
        watchers.add(&range("a/1", ""), &unsynced, 1);
        watchers.add(&range("a/", "a0"), &unsynced, 2);
        watchers.add(&range("a", "c"), &unsynced, 3);
        watchers.add(&range("b/", "b0"), &unsynced, 4);
        watchers.written(b"a/1", 7);
        watchers.written(b"a/2", 8);
        assert_eq!(marked(&unsynced), [(1, 7), (2, 7), (3, 7)]);
        watchers.written(b"b/1", 9);
        assert_eq!(marked(&unsynced), [(3, 9), (4, 9)]);
    }

    #[test]
    fn a_removed_watcher_is_not_marked() {
        let (watchers, unsynced) = (
            WatcherGroup::default(),
            Arc::new(UnsyncedWatchers::default()),
        );
        for (watch, range) in [range("a", ""), range("a", "b"), range("a", "z")]
            .iter()
            .enumerate()
        {
            watchers.add(range, &unsynced, watch as i64);
            watchers.remove(range, &unsynced, watch as i64);
        }
        watchers.written(b"a", 2);
        assert_eq!(marked(&unsynced), []);
        assert!(
            watchers.index.lock().lengths.is_empty() && watchers.index.lock().prefixes.is_empty()
        );
    }
}
