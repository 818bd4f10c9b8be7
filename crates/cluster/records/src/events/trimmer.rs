//! Deleting the oldest events, so that their number stays limited.

use etcd_client::{Compare, GetOptions, KeyValue, SortOrder, SortTarget, Txn, TxnOp};

use crate::records::Events;
use crate::{CommitError, Leadership, MAX_TXN_OPS, Registry};

const DELETING: &str = "deleting old events";

/// Number of event records that a cluster keeps.
pub const MAX_EVENT_RECORDS: usize = 2_000;

/// Deletes the oldest events, for as long as the leadership lasts.
#[derive(Debug)]
pub struct EventTrimmer {
    registry: Registry,
    is_leader: Compare,
    max_records: usize,
}

impl Leadership {
    /// Creates a trimmer that keeps the newest `max_records` event records.
    pub fn event_trimmer(&self, max_records: usize) -> EventTrimmer {
        EventTrimmer {
            registry: self.registry.clone(),
            is_leader: self.is_leader(),
            max_records,
        }
    }
}

impl EventTrimmer {
    /// Deletes the oldest records beyond the maximum. Returns their number.
    ///
    /// # Errors
    /// [`CommitError::Deposed`] if the leadership has ended.
    #[boxed::future]
    pub async fn trim(&self) -> Result<usize, CommitError> {
        let Registry { etcd, keyspace, .. } = &self.registry;
        let count = self.registry.count_events().await?;
        let surplus = count.saturating_sub(self.max_records);
        if surplus == 0 {
            return Ok(0);
        }
        // sort by revision: keys begin with the writer's time, and clocks may be wrong
        let oldest = GetOptions::new()
            .with_keys_only()
            .with_sort(SortTarget::Mod, SortOrder::Ascend)
            .with_limit(i64::try_from(surplus).unwrap_or(i64::MAX));
        let range = keyspace.range::<Events>();
        let oldest = etcd.range(DELETING, &range, oldest).await?;
        for records in oldest.kvs().chunks(MAX_TXN_OPS) {
            let delete = |record: &KeyValue| TxnOp::delete(record.key(), None);
            let txn = Txn::new()
                .when([self.is_leader.clone()])
                .and_then(Vec::from_iter(records.iter().map(delete)));
            if !etcd.txn(DELETING, txn).await?.succeeded() {
                return Err(CommitError::Deposed);
            }
        }
        Ok(oldest.kvs().len())
    }
}
