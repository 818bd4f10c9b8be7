//! Notifies watchers of writes.
//!
//! A write does not send events to watchers. It marks the watchers of the key as unsynced from its
//! revision on, and they read the events from the history. A slow watcher therefore delays no write
//! and needs no memory.

mod watcher_group;

pub(crate) use watcher_group::WatcherGroup;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The watchers of one stream that have unread events.
#[derive(Debug, Default)]
pub(crate) struct UnsyncedWatchers {
    /// The revision of the first unread event, by watch ID.
    unread: Mutex<BTreeMap<i64, i64>>,
    wake: Notify,
}

impl UnsyncedWatchers {
    /// Marks a watcher as unsynced from this revision on.
    pub(crate) fn mark(&self, watch: i64, revision: i64) {
        let mut unread = self.unread.lock();
        let first = unread.entry(watch).or_insert(revision);
        *first = revision.min(*first);
        drop(unread);
        self.wake.notify_one();
    }

    /// Takes the unsynced watchers with the revisions of their first unread events.
    pub(crate) fn take(&self) -> BTreeMap<i64, i64> {
        std::mem::take(&mut *self.unread.lock())
    }

    /// Waits until a watcher is marked.
    pub(crate) async fn marked(&self) {
        self.wake.notified().await;
    }
}
