//! Following events as they are written.

use std::sync::Arc;

use etcd_access::{RangeUpdate, RangeWatch};
use etcd_client::KeyValue;

use super::EventRecord;
use crate::Registry;
use crate::records::{Events, Keyspace};

/// A watch of event records.
pub struct EventWatch {
    watch: RangeWatch,
    /// Records up to this revision have been delivered.
    revision: i64,
    keyspace: Arc<Keyspace>,
}

impl Registry {
    /// Watches the events that are written after `revision`.
    pub fn watch_events(&self, revision: i64) -> EventWatch {
        let range = self.keyspace.range::<Events>();
        EventWatch {
            watch: RangeWatch::since(self.etcd.clone(), range, revision),
            revision,
            keyspace: self.keyspace.clone(),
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
            .collect()
    }
}
