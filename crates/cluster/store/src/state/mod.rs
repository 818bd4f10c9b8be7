//! The replicated state machine: keys with revisions, and leases.
//!
//! It has no clock, no randomness and no I/O: the same commands always produce the same state. The
//! proposer of a command therefore chooses lease IDs and decides when leases expire.

mod events;
mod key_range;
mod lessor;
#[cfg(test)]
mod model_tests;
mod mvcc;
mod range;
mod reclaimable;
mod request_error;
#[cfg(test)]
mod scenarios;
mod txn;
mod validate;
mod write_txn;

pub(crate) use events::{BatchLimit, EventBatch, WatchFilter};
pub(crate) use key_range::KeyRange;
pub(crate) use lessor::Lease;
pub(crate) use mvcc::Record;
pub(crate) use request_error::RequestError;
pub(crate) use txn::is_read_only;
pub(crate) use validate::{check, check_range, check_txn};

use std::sync::Arc;

use crate::proto::etcdserverpb::*;
use crate::proto::mvccpb::KeyValue;
use crate::proto::storepb::command::Op;
use lessor::Lessor;
use mvcc::{MvccStore, RecordId};
use txn::ReadBudget;
use write_txn::WriteTxn;

/// The replicated state.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    mvcc: MvccStore,
    leases: Lessor,
}

/// The response to a command. Its header has only the revision; the server adds the IDs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Reply {
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
    Txn(TxnResponse),
    Compact(CompactionResponse),
    Grant(LeaseGrantResponse),
    Revoke(LeaseRevokeResponse),
}

/// A change to the state, for the database file, the watchers and the lease queue.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    /// A key was written or deleted.
    RecordAdded(Arc<Record>),
    /// A compaction removed this record. Only its ID is kept, so that the value is freed at once:
    /// changes stay in memory until they are saved, which may take long in an idle store.
    RecordRemoved(RecordId),
    /// Revisions below this one were compacted.
    Compacted(i64),
    /// A lease was granted; the TTL is in seconds.
    LeaseGranted { id: i64, ttl: i64 },
    /// A lease was revoked or has expired.
    LeaseRevoked(i64),
}

/// The result of applying a command.
#[derive(Debug)]
pub(crate) struct ApplyResult {
    pub(crate) reply: Result<Reply, RequestError>,
    pub(crate) changes: Vec<Change>,
}

impl State {
    /// Applies a command. A refused command changes nothing.
    pub(crate) fn apply(&mut self, op: &Op) -> ApplyResult {
        let reads = ReadBudget::of(self);
        self.apply_op(op, reads)
    }

    /// Applies a command whose response is not needed. Changes the state as [`apply`](Self::apply)
    /// does, but reads nothing.
    pub(crate) fn replay(&mut self, op: &Op) -> ApplyResult {
        self.apply_op(op, ReadBudget::none())
    }

    fn apply_op(&mut self, op: &Op, reads: ReadBudget) -> ApplyResult {
        let mut changes = Vec::new();
        let reply = match op {
            Op::Put(put) => self.put(put, &mut changes).map(Reply::Put),
            Op::DeleteRange(delete) => Ok(Reply::DeleteRange(
                self.writer(&mut changes).delete_range(delete),
            )),
            Op::Txn(txn) => self.txn(txn, reads, &mut changes).map(Reply::Txn),
            Op::Compact(compact) => self.compact(compact, &mut changes).map(Reply::Compact),
            Op::Grant(grant) => self.grant(grant, &mut changes).map(Reply::Grant),
            Op::Revoke(revoke) => self.revoke(revoke, &mut changes).map(Reply::Revoke),
        };
        ApplyResult { reply, changes }
    }

    /// Repeats a change, when the state is read from the database file.
    ///
    /// Records must be restored in the order of their revisions.
    pub(crate) fn restore(&mut self, change: Change) {
        match change {
            Change::RecordAdded(record) => self.record(record),
            Change::RecordRemoved(id) => self.mvcc.forget(&id),
            Change::Compacted(revision) => self.mvcc.set_compacted(revision),
            Change::LeaseGranted { id, ttl } => self.leases.grant(id, ttl),
            Change::LeaseRevoked(id) => self.leases.remove(id),
        }
    }

    /// The whole state as changes, in the order in which [`restore`](Self::restore) needs them.
    pub(crate) fn export(&self) -> Vec<Change> {
        let compaction = Change::Compacted(self.compacted());
        let leases = self
            .leases()
            .map(|(id, ttl)| Change::LeaseGranted { id, ttl });
        let records = self.mvcc.records().into_iter().map(Change::RecordAdded);
        [compaction]
            .into_iter()
            .chain(leases)
            .chain(records)
            .collect()
    }

    /// Restores the latest revision, whose records may have been compacted.
    pub(crate) fn restore_revision(&mut self, revision: i64) {
        self.mvcc.set_revision(revision);
    }

    /// The latest revision; 1 in an empty store, as in etcd.
    pub(crate) fn revision(&self) -> i64 {
        self.mvcc.revision()
    }

    /// The revision of the last compaction; -1 if there was none.
    pub(crate) fn compacted(&self) -> i64 {
        self.mvcc.compacted()
    }

    /// The approximate size of all records and leases in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.mvcc.bytes() + self.leases.bytes()
    }

    /// The latest version of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.mvcc.latest(key)
    }

    /// If the history exceeds `limit` bytes, the lowest revision to compact at so that at most
    /// `keep` bytes remain.
    pub(crate) fn revision_to_compact(&self, limit: usize, keep: usize) -> Option<i64> {
        let reclaimable = self.mvcc.reclaimable();
        let is_oversized = reclaimable.bytes() > limit;
        is_oversized
            .then(|| reclaimable.revision_to_keep(keep))
            .flatten()
    }

    /// Reads a range of keys.
    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, RequestError> {
        range::check_revision(&self.mvcc, request)?;
        Ok(range::range(&self.mvcc, request))
    }

    /// Reads the events from revision `from` on that match the filter, up to the limit.
    ///
    /// # Errors
    /// The compacted revision, if `from` is older.
    pub(crate) fn events(
        &self,
        filter: &WatchFilter,
        from: i64,
        limit: BatchLimit,
    ) -> Result<EventBatch, i64> {
        events::read(&self.mvcc, filter, from, limit)
    }

    /// A lease by ID.
    pub(crate) fn lease(&self, id: i64) -> Option<&Lease> {
        self.leases.get(id)
    }

    /// The IDs and TTLs (in seconds) of all leases, sorted by ID.
    pub(crate) fn leases(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.leases.iter().map(|(id, lease)| (id, lease.ttl()))
    }

    fn put(
        &mut self,
        put: &PutRequest,
        changes: &mut Vec<Change>,
    ) -> Result<PutResponse, RequestError> {
        // the order decides which error a client gets; etcd checks the lease first here, but last
        // in a transaction
        write_txn::check_lease(self, put)?;
        write_txn::check_previous(self, put)?;
        Ok(self.writer(changes).put(put))
    }

    fn compact(
        &mut self,
        request: &CompactionRequest,
        changes: &mut Vec<Change>,
    ) -> Result<CompactionResponse, RequestError> {
        if request.revision <= self.compacted() {
            return Err(RequestError::Compacted);
        }
        if request.revision > self.revision() {
            return Err(RequestError::FutureRevision);
        }
        let removed = self.mvcc.compact(request.revision);
        changes.extend(removed.iter().map(|it| Change::RecordRemoved(it.id())));
        changes.push(Change::Compacted(request.revision));
        Ok(CompactionResponse {
            header: self.header(),
        })
    }

    fn grant(
        &mut self,
        request: &LeaseGrantRequest,
        changes: &mut Vec<Change>,
    ) -> Result<LeaseGrantResponse, RequestError> {
        let (id, ttl) = self.leases.admit(request)?;
        self.leases.grant(id, ttl);
        changes.push(Change::LeaseGranted { id, ttl });
        Ok(LeaseGrantResponse {
            header: self.header(),
            id,
            ttl,
            error: String::new(),
        })
    }

    /// Revokes a lease and deletes its keys in one revision.
    fn revoke(
        &mut self,
        request: &LeaseRevokeRequest,
        changes: &mut Vec<Change>,
    ) -> Result<LeaseRevokeResponse, RequestError> {
        let lease = self
            .leases
            .get(request.id)
            .ok_or(RequestError::LeaseNotFound)?;
        let keys: Vec<_> = lease.keys().cloned().collect();
        let mut writer = self.writer(changes);
        for key in &keys {
            writer.delete(key);
        }
        self.leases.remove(request.id);
        changes.push(Change::LeaseRevoked(request.id));
        Ok(LeaseRevokeResponse {
            header: self.header(),
        })
    }

    fn writer<'a>(&'a mut self, changes: &'a mut Vec<Change>) -> WriteTxn<'a> {
        WriteTxn::begin(self, changes)
    }

    /// Adds a record and attaches its key to the lease.
    fn record(&mut self, record: Arc<Record>) {
        let kv = &record.kv;
        let before = self.mvcc.latest(&kv.key).map_or(0, |old| old.lease);
        self.leases.attach(&kv.key, before, kv.lease);
        self.mvcc.insert(record);
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            revision: self.revision(),
            ..Default::default()
        })
    }
}
