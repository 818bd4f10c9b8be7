//! Following events as they are written.

use std::sync::Arc;

use etcd_access::{RangeUpdate, RangeWatch};
use etcd_client::KeyValue;
use model::event::{Event, EventKind};
use tokio::sync::watch;

use super::EventRecord;
use crate::Registry;
use crate::records::{Events, Keyspace};

/// A watch of event records.
pub struct EventWatch {
    watch: RangeWatch,
    /// Records up to this revision have been delivered.
    revision: i64,
    keyspace: Arc<Keyspace>,
    /// Counts the rollbacks of etcd. It has changed if one is not reported yet.
    rollbacks: watch::Receiver<u64>,
}

impl Registry {
    /// Watches the events that are written after `revision`.
    pub fn watch_events(&self, revision: i64) -> EventWatch {
        let range = self.keyspace.range::<Events>();
        EventWatch {
            watch: RangeWatch::since(self.etcd.clone(), range, revision),
            revision,
            keyspace: self.keyspace.clone(),
            rollbacks: self.etcd.rollback_detector().rollbacks(),
        }
    }
}

impl EventRecord {
    /// The notice for a reader whose position is from before a restore. Revisions have been used twice,
    /// so nothing tells which events are new to that reader.
    pub fn of_restore(revision: i64) -> EventRecord {
        let reason = "events may be missing here; \"fleetctl events\" lists all that are stored";
        EventRecord {
            revision,
            time: os::time::unix_millis(std::time::SystemTime::now()),
            events: vec![Event::new(EventKind::RecordsRestored).with_reason(reason)],
        }
    }
}

impl EventWatch {
    /// Waits for the next events, through any outage. Cancel safe.
    pub async fn next(&mut self) -> Vec<EventRecord> {
        loop {
            let update = self.watch.next().await;
            let records = self.new_records(update);
            if !records.is_empty() {
                return records;
            }
        }
    }

    fn new_records(&mut self, update: RangeUpdate) -> Vec<EventRecord> {
        // a watch continues after a rollback with a complete update
        let is_restored = update.is_complete && self.rollbacks.borrow_and_update().has_changed();
        let written = update.changes.into_iter().filter(|change| !change.deleted);
        let mut written = Vec::from_iter(written.map(|change| change.record));
        // drop the records that were delivered before, which a snapshot contains again
        written.retain(|record| record.mod_revision() > self.revision);
        written.sort_by_key(KeyValue::mod_revision);
        // take the revision even if it is lower, as it is after a rollback of etcd
        self.revision = update.revision;
        written
            .iter()
            .filter_map(|record| self.keyspace.decode_events(record))
            .chain(is_restored.then(|| EventRecord::of_restore(update.revision)))
            .collect()
    }
}
