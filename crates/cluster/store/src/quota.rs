//! The quota: limits the memory of all records, like etcd's `--quota-backend-bytes`.
//!
//! Commands are checked before they are proposed, not when they are applied: a replay with another
//! quota must produce the same state. Queued commands may therefore exceed the quota slightly.

use tokio::sync::watch;

use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use crate::proto::storepb::command::Op;
use crate::state::{RequestError, State};

/// The maximum size of the history, in bytes, whatever the quota is.
const MAX_HISTORY_BYTES: usize = 64 << 20;

/// The quota and its alarm.
#[derive(Debug)]
pub(crate) struct Quota {
    limit: usize,
    /// Whether commands are refused, until there is space again.
    exceeded: watch::Sender<bool>,
}

/// How a command changes the used space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SpaceUse {
    /// It writes no key.
    None,
    /// It also deletes keys, or only overwrites existing ones.
    Replaces,
    /// It adds keys, or makes them larger.
    Adds,
}

/// A new value may exceed the old one by this many bytes and still counts as a replacement.
const SIMILAR_BYTES: usize = 1_024;

impl Quota {
    pub(crate) fn new(limit: usize, exceeded: watch::Sender<bool>) -> Self {
        Self { limit, exceeded }
    }

    /// Refuses a command if the store has no space for it. Deletions and compactions are always
    /// admitted. Commands that replace keys may exceed the quota by a sixteenth, so that existing
    /// records and leases can be updated in a full store.
    pub(crate) fn admit(&self, op: &Op, bytes: usize, state: &State) -> Result<(), RequestError> {
        let limit = match space_use(op, state) {
            SpaceUse::None => return Ok(()),
            SpaceUse::Replaces => self.limit + self.limit / 16,
            SpaceUse::Adds => self.limit,
        };
        let needed = state.bytes() + bytes;
        if needed > limit {
            self.set_alarm(true);
            return Err(RequestError::NoSpace);
        }
        // Clear the alarm only a sixteenth below the quota. Otherwise it would toggle
        // between small and large writes.
        if needed <= self.limit - self.limit / 16 {
            self.set_alarm(false);
        }
        Ok(())
    }

    fn set_alarm(&self, is_raised: bool) {
        self.exceeded
            .send_if_modified(|exceeded| std::mem::replace(exceeded, is_raised) != is_raised);
    }

    /// Whether commands are refused: etcd's alarm `NOSPACE`.
    pub(crate) fn exceeded(&self) -> watch::Receiver<bool> {
        self.exceeded.subscribe()
    }

    /// Disarms the alarm. The next refused command raises it again.
    pub(crate) fn disarm(&self) {
        self.exceeded.send_replace(false);
    }

    /// The maximum size of the history in bytes.
    pub(crate) fn history_bytes(&self) -> usize {
        MAX_HISTORY_BYTES.min(self.limit / 8)
    }
}

fn space_use(op: &Op, state: &State) -> SpaceUse {
    match op {
        Op::DeleteRange(_) | Op::Compact(_) | Op::Revoke(_) => SpaceUse::None,
        Op::Grant(_) => SpaceUse::Replaces,
        Op::Put(put) if is_larger(put, state) => SpaceUse::Adds,
        Op::Put(_) => SpaceUse::Replaces,
        Op::Txn(txn) => {
            let is_put = |request: &Request| matches!(request, Request::RequestPut(_));
            let is_deletion = |request: &Request| matches!(request, Request::RequestDeleteRange(_));
            let adds = |request: &Request| matches!(request, Request::RequestPut(put) if is_larger(put, state));
            if !any(txn, &is_put) {
                SpaceUse::None
            } else if any(txn, &is_deletion) || !any(txn, &adds) {
                SpaceUse::Replaces
            } else {
                SpaceUse::Adds
            }
        }
    }
}

/// Whether a key is new, or gets much larger.
fn is_larger(put: &PutRequest, state: &State) -> bool {
    let old = state.get(&put.key);
    old.is_none_or(|old| put.value.len() > old.value.len() + SIMILAR_BYTES)
}

fn any(txn: &TxnRequest, matches: &dyn Fn(&Request) -> bool) -> bool {
    let holds = |op: &RequestOp| match &op.request {
        Some(Request::RequestTxn(nested)) => any(nested, matches),
        Some(request) => matches(request),
        None => false,
    };
    txn.success.iter().chain(&txn.failure).any(holds)
}
