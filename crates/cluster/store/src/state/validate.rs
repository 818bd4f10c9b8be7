//! Validates requests without looking at the state.

use std::collections::BTreeSet;

use prost::bytes::Bytes;

use super::RequestError;
use super::key_range::KeyRange;
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use crate::proto::storepb::command::Op;

/// The maximum number of operations in one list of a transaction (etcd's `--max-txn-ops`).
const MAX_TXN_OPS: usize = 128;
/// The maximum number of comparisons and operations in all lists of a transaction, including those
/// of nested transactions. It admits every transaction without nested ones that etcd admits.
const MAX_TXN_TOTAL: usize = 3 * MAX_TXN_OPS;
/// The maximum depth of nested transactions. The protobuf decoder gives up at 100 messages within
/// each other, which is a depth of 49: a log entry must stay well below.
const MAX_TXN_DEPTH: usize = 16;

/// Validates a command.
pub(crate) fn check(op: &Op) -> Result<(), RequestError> {
    match op {
        Op::Put(put) => check_put(put),
        Op::DeleteRange(delete) => check_key(&delete.key),
        Op::Txn(txn) => check_txn(txn),
        Op::Compact(_) | Op::Grant(_) | Op::Revoke(_) => Ok(()),
    }
}

/// Validates a range request.
pub(crate) fn check_range(range: &RangeRequest) -> Result<(), RequestError> {
    check_key(&range.key)?;
    SortOrder::try_from(range.sort_order).map_err(|_| RequestError::InvalidSortOption)?;
    SortTarget::try_from(range.sort_target).map_err(|_| RequestError::InvalidSortOption)?;
    Ok(())
}

/// Validates a transaction.
pub(crate) fn check_txn(txn: &TxnRequest) -> Result<(), RequestError> {
    let mut total = MAX_TXN_TOTAL;
    check_size(txn, MAX_TXN_OPS, MAX_TXN_DEPTH, &mut total)?;
    WriteSet::by_txn(txn).map(|_| ())
}

fn check_put(put: &PutRequest) -> Result<(), RequestError> {
    check_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(RequestError::ValueProvided);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(RequestError::LeaseProvided);
    }
    Ok(())
}

fn check_key(key: &Bytes) -> Result<(), RequestError> {
    if key.is_empty() {
        Err(RequestError::EmptyKey)
    } else {
        Ok(())
    }
}

/// Validates the size of a transaction and its operations.
///
/// As in etcd, `allowed` limits the longest of the three lists, and a nested transaction may have
/// `allowed` operations minus the longest list of its parent. `total` is the number that all lists
/// together may still have.
fn check_size(
    txn: &TxnRequest,
    allowed: usize,
    depth: usize,
    total: &mut usize,
) -> Result<(), RequestError> {
    let lengths = [txn.compare.len(), txn.success.len(), txn.failure.len()];
    let longest = lengths.into_iter().max().unwrap_or(0);
    let left = allowed
        .checked_sub(longest)
        .ok_or(RequestError::TooManyOps)?;
    let rest = total.checked_sub(lengths.into_iter().sum());
    *total = rest.ok_or(RequestError::TooManyOps)?;
    txn.compare
        .iter()
        .try_for_each(|compare| check_key(&compare.key))?;
    txn.success
        .iter()
        .chain(&txn.failure)
        .try_for_each(|op| match &op.request {
            Some(Request::RequestTxn(nested)) => {
                let depth = depth.checked_sub(1).ok_or(RequestError::TooManyOps)?;
                check_size(nested, left, depth, total)
            }
            _ => check_op(op),
        })
}

fn check_op(op: &RequestOp) -> Result<(), RequestError> {
    match &op.request {
        Some(Request::RequestRange(range)) => check_range(range),
        Some(Request::RequestPut(put)) => check_put(put),
        Some(Request::RequestDeleteRange(delete)) => check_key(&delete.key),
        Some(Request::RequestTxn(_)) => Ok(()),
        None => Err(RequestError::KeyNotFound),
    }
}

/// The keys that a list of operations may write. Each key can be written only once in a revision,
/// but deleted twice.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<KeyRange>,
}

impl<'a> WriteSet<'a> {
    /// The write set of a transaction. Only one of the two lists runs, so both may write the same
    /// keys.
    fn by_txn(txn: &'a TxnRequest) -> Result<Self, RequestError> {
        let mut either = Self::by_list(&txn.success)?;
        let other = Self::by_list(&txn.failure)?;
        either.puts.extend(other.puts);
        either.deletes.extend(other.deletes);
        Ok(either)
    }

    fn by_list(ops: &'a [RequestOp]) -> Result<Self, RequestError> {
        let mut all = Self::default();
        for op in ops {
            all.add(Self::by_op(op)?)?;
        }
        Ok(all)
    }

    fn by_op(op: &'a RequestOp) -> Result<Self, RequestError> {
        let mut written = Self::default();
        match &op.request {
            Some(Request::RequestPut(put)) => _ = written.puts.insert(&put.key),
            Some(Request::RequestDeleteRange(delete)) => {
                written
                    .deletes
                    .push(KeyRange::new(delete.key.clone(), &delete.range_end));
            }
            Some(Request::RequestTxn(nested)) => return Self::by_txn(nested),
            _ => {}
        }
        Ok(written)
    }

    fn add(&mut self, next: Self) -> Result<(), RequestError> {
        let twice = next.puts.iter().any(|key| self.puts.contains(key));
        if twice || self.overlaps(&next.deletes) || next.overlaps(&self.deletes) {
            return Err(RequestError::DuplicateKey);
        }
        self.puts.extend(next.puts);
        self.deletes.extend(next.deletes);
        Ok(())
    }

    fn overlaps(&self, deletes: &[KeyRange]) -> bool {
        deletes
            .iter()
            .any(|range| self.puts.range::<[u8], _>(range.bounds()).next().is_some())
    }
}
