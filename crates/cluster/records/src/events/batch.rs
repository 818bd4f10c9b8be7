//! Writing events in the transaction that causes them.

use std::sync::atomic::Ordering;
use std::time::SystemTime;

use etcd_client::{Txn, TxnOp};
use model::MachineId;
use model::event::{Event, MAX_UNSUMMARIZED, summarize};
use os::time::unix_millis;

use crate::records::{EventId, Events};
use crate::{Membership, Registry};

/// Numbers of event records have six digits.
const MAX_EVENT_NUMBER: u32 = 1_000_000;

/// Events that are written as one record. Repeating a failed write does not duplicate them.
#[derive(Debug, Clone)]
pub struct EventBatch {
    id: EventId,
    events: Vec<Event>,
}

impl Membership {
    /// Creates a batch with the current time. `None` if there are no events. Events without a
    /// machine are about this one.
    pub fn event_batch(&self, mut events: Vec<Event>) -> Option<EventBatch> {
        let machine = &self.machine.id;
        for event in &mut events {
            event.machine.get_or_insert_with(|| machine.clone());
        }
        EventBatch::new(&self.registry, machine, events)
    }
}

impl Registry {
    /// Records an event that belongs to no other change of the records. `writer` is this machine.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn record_event(&self, writer: &MachineId, event: Event) -> Result<(), crate::Error> {
        let puts = EventBatch::new(self, writer, vec![event]).map(|batch| batch.put(self));
        let txn = Txn::new().and_then(Vec::from_iter(puts));
        self.etcd.txn("writing an event", txn).await.map(drop)
    }
}

impl EventBatch {
    /// Creates a batch that `writer` writes. `None` if there are no events. Many events are
    /// summarized.
    pub(crate) fn new(
        registry: &Registry,
        writer: &MachineId,
        mut events: Vec<Event>,
    ) -> Option<EventBatch> {
        if events.is_empty() {
            return None;
        }
        // put the events of machines first, because they explain why units move
        events.sort_by_key(|event| event.unit.is_some());
        if events.len() > MAX_UNSUMMARIZED {
            events = summarize(events);
        }
        let number = registry.event_number.fetch_add(1, Ordering::Relaxed) % MAX_EVENT_NUMBER;
        let id = EventId {
            time: unix_millis(SystemTime::now()),
            machine: writer.clone(),
            number,
        };
        Some(EventBatch { id, events })
    }

    /// Returns the operation that writes the batch.
    pub(crate) fn put(&self, registry: &Registry) -> TxnOp {
        registry.keyspace.put(&self.id, &Events::new(&self.events))
    }
}
