//! Reading past events, the newest first.

use etcd_access::{Error, Range};
use etcd_client::{GetOptions, KeyValue};
use model::event::Event;

use crate::records::{Events, Keyspace};
use crate::{MAX_TXN_OPS, Registry};

const READING: &str = "reading events";

/// Events that one machine wrote in one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventRecord {
    /// The revision at which the record was written. It determines the order of events: the clocks
    /// of machines differ.
    pub revision: i64,
    /// Milliseconds since the Unix epoch, by the writer's clock.
    pub time: u64,
    /// The events.
    pub events: Vec<Event>,
}

/// The event records that existed at one revision. They are read page by page.
#[derive(Debug)]
pub struct EventList {
    /// Records that are written later have a higher revision.
    pub revision: i64,
    registry: Registry,
    /// The records that have not been read yet, in the order in which they were written.
    unread: Vec<EventKey>,
}

/// The key of an event record. Sorts by the revision at which the record was written.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct EventKey {
    revision: i64,
    key: Vec<u8>,
}

impl Registry {
    /// Lists the event records.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn list_events(&self) -> Result<EventList, Error> {
        let (revision, unread) = self.event_keys().await?;
        Ok(EventList {
            revision,
            registry: self.clone(),
            unread,
        })
    }

    /// Returns the current revision, and the keys of all event records in the order in which they
    /// were written.
    async fn event_keys(&self) -> Result<(i64, Vec<EventKey>), Error> {
        let options = GetOptions::new().with_keys_only();
        let range = self.keyspace.range::<Events>();
        let mut response = self.etcd.range(READING, &range, options).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        let event_key = |record: KeyValue| EventKey {
            revision: record.mod_revision(),
            key: record.key().to_vec(),
        };
        let mut keys: Vec<EventKey> = response.take_kvs().into_iter().map(event_key).collect();
        keys.sort_unstable();
        Ok((revision, keys))
    }

    /// Returns the number of event records.
    pub(super) async fn count_events(&self) -> Result<usize, Error> {
        let options = GetOptions::new().with_count_only();
        let range = self.keyspace.range::<Events>();
        let response = self.etcd.range(READING, &range, options).await?;
        Ok(usize::try_from(response.count()).unwrap_or_default())
    }
}

impl EventList {
    /// Drops the records that were written at `revision` or before.
    pub fn retain_after(&mut self, revision: i64) {
        self.unread.retain(|event| event.revision > revision);
    }

    /// Reads the newest unread records. Returns them in the order in which they were written, or
    /// `None` if all have been read.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn next_page(&mut self) -> Result<Option<Vec<EventRecord>>, Error> {
        if self.unread.is_empty() {
            return Ok(None);
        }
        let page_start = self.unread.len().saturating_sub(MAX_TXN_OPS);
        let page = self.unread.split_off(page_start);
        let ranges: Vec<Range> = page
            .into_iter()
            .map(|event| Range::key(event.key))
            .collect();
        // read at the current revision: records that have been deleted in the meantime are omitted
        let (_, mut found) = self.registry.read_ranges(READING, 0, &ranges).await?;
        found.sort_unstable_by_key(KeyValue::mod_revision);
        let keyspace = &self.registry.keyspace;
        let records = found
            .iter()
            .filter_map(|record| keyspace.decode_events(record));
        Ok(Some(records.collect()))
    }
}

impl Keyspace {
    /// Decodes an event record. Logs and omits what is malformed.
    pub(super) fn decode_events(&self, record: &KeyValue) -> Option<EventRecord> {
        let Some(id) = self.id::<Events>(record.key()) else {
            self.report_malformed(record, &"malformed key".into());
            return None;
        };
        let stored = self.decode::<Events>(record)?;
        let events = stored.value.decode_each().filter_map(|event| {
            event
                .inspect_err(|error| self.report_malformed(record, error))
                .ok()
        });
        Some(EventRecord {
            revision: stored.mod_revision,
            time: id.time,
            events: events.collect(),
        })
    }
}
