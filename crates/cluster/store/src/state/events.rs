//! Reads the events of a watcher from the history.

use super::key_range::KeyRange;
use super::mvcc::{MvccStore, Record};
use crate::proto::mvccpb::Event;
use crate::proto::mvccpb::event::EventType;

/// The events that a watcher wants.
#[derive(Debug, Clone)]
pub(crate) struct WatchFilter {
    pub(crate) range: KeyRange,
    pub(crate) puts: bool,
    pub(crate) deletes: bool,
    /// Whether events include the previous version of the key.
    pub(crate) prev_kv: bool,
}

/// Some events, and the revision to continue from.
#[derive(Debug, PartialEq)]
pub(crate) struct EventBatch {
    pub(crate) events: Vec<Event>,
    pub(crate) next: i64,
}

/// The maximum size of a batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchLimit {
    pub(crate) events: usize,
    /// Bytes of keys and values.
    pub(crate) bytes: usize,
}

/// Reads events from revision `from` on. A batch never splits a revision, so it may slightly exceed
/// the limit.
///
/// # Errors
/// The revision of the latest compaction, if that has discarded `from`.
pub(crate) fn read(
    mvcc: &MvccStore,
    filter: &WatchFilter,
    from: i64,
    limit: BatchLimit,
) -> Result<EventBatch, i64> {
    if from < mvcc.compacted() {
        return Err(mvcc.compacted());
    }
    let mut batch = EventBatch {
        events: Vec::new(),
        next: from,
    };
    let mut bytes = 0;
    for record in mvcc.since(from) {
        let revision = record.kv.mod_revision;
        let full = batch.events.len() >= limit.events || bytes >= limit.bytes;
        let begins_revision = revision >= batch.next;
        if full && begins_revision {
            return Ok(batch);
        }
        batch.next = revision + 1;
        if filter.matches(record) {
            let event = event(mvcc, filter, record);
            bytes += size(&event);
            batch.events.push(event);
        }
    }
    batch.next = batch.next.max(mvcc.revision() + 1);
    Ok(batch)
}

fn size(event: &Event) -> usize {
    let both = event.kv.iter().chain(&event.prev_kv);
    both.map(|kv| kv.key.len() + kv.value.len()).sum()
}

impl WatchFilter {
    fn matches(&self, record: &Record) -> bool {
        let wants_kind = if record.is_tombstone() {
            self.deletes
        } else {
            self.puts
        };
        wants_kind && self.range.contains(&record.kv.key)
    }
}

fn event(mvcc: &MvccStore, filter: &WatchFilter, record: &Record) -> Event {
    let kind = if record.is_tombstone() {
        EventType::Delete
    } else {
        EventType::Put
    };
    let before = || mvcc.before(&record.kv.key, record.kv.mod_revision).cloned();
    Event {
        r#type: kind.into(),
        kv: Some(record.kv.clone()),
        prev_kv: filter.prev_kv.then(before).flatten(),
    }
}
