//! The *mirror*: one copy of all records for the whole process, which a watch keeps up to date.
//!
//! ```text
//! store ─ watch ─► feed ─► snapshot, changes ─► Mirror of the leader
//!                      ├─► snapshot, changes ─► Mirror of the front
//!                      └─► ...
//! ```
//!
//! A task, the feed, decodes each record once. Each reader has a [`Mirror`]: a snapshot that shares
//! its records with all others, and a list of the changes since that snapshot. A slow reader delays
//! no other. The feed ends with its last reader.

mod contents;
mod feed;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{ChangeSet, Cluster, MachineId};

use crate::Registry;
use contents::Contents;
pub use feed::Feed;
pub(crate) use feed::FeedSlot;

/// All records except events and run logs, as of the last [`changed`](Mirror::changed) or
/// [`update`](Mirror::update). Keeps its content while etcd is unreachable.
///
/// A record that becomes malformed keeps its last valid value, except the leader's own records:
/// they count as deleted, so that the leader writes them again.
pub struct Mirror {
    feed: Feed,
    /// The number under which the feed collects the changes for this reader.
    reader: u64,
    contents: Arc<Contents>,
    earlier_event_records: u64,
}

impl Registry {
    /// Returns a reader of the mirror that has all changes from before the call. Waits through any
    /// outage.
    #[boxed::future]
    pub async fn mirror(&self) -> Mirror {
        let feed = match self.running_feed() {
            Some(feed) => {
                feed.catch_up(self.ping().await.ok()).await;
                feed
            }
            None => self.feed(),
        };
        feed.wait_for_revision(0).await;
        feed.reader()
    }
}

impl Mirror {
    /// Returns the records.
    pub fn cluster(&self) -> &Cluster {
        &self.contents.cluster
    }

    /// Returns the lease of each registered machine.
    pub fn leases(&self) -> &BTreeMap<MachineId, i64> {
        &self.contents.leases
    }

    /// Returns about how many event records were written since this reader began. The mirror does not
    /// keep them, and misses those that are written while the records are listed again.
    pub fn event_records_written(&self) -> u64 {
        self.contents.event_records - self.earlier_event_records
    }

    /// Waits for changes, takes the latest snapshot, and returns what the changes affect. Cancel safe.
    pub async fn changed(&mut self) -> ChangeSet {
        self.feed.wait_for_successor(&self.contents).await;
        self.update()
    }

    /// As [`changed`](Self::changed), but waits for a change that affects an item. Cancel safe.
    pub async fn changed_items(&mut self) -> ChangeSet {
        loop {
            let changes = self.changed().await;
            if !changes.is_empty() {
                return changes;
            }
        }
    }

    /// Takes the latest snapshot without waiting, and returns what has changed since the previous one.
    pub fn update(&mut self) -> ChangeSet {
        let changes;
        (self.contents, changes) = self.feed.take_changes(self.reader);
        changes
    }

    /// Whether the mirror is connected, so that changes arrive at once.
    pub fn is_connected(&self) -> bool {
        self.feed.is_connected()
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.feed.remove_reader(self.reader);
    }
}
