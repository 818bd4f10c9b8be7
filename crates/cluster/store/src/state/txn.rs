//! Transactions: evaluate comparisons, then run one of two lists of operations atomically.
//!
//! All comparisons, including those of nested transactions, see the state before the first write.
//! The operations to run are therefore known and checked in advance, and no rollback is needed.

use std::cmp::Ordering;

use prost::bytes::Bytes;

use super::key_range::KeyRange;
use super::write_txn::{WriteTxn, check_lease, check_previous};
use super::{Change, RequestError, State, mvcc, range};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    Compare, RangeRequest, RangeResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};
use crate::proto::mvccpb::KeyValue;

/// The operations of a transaction that will run, after its comparisons.
struct SelectedOps<'a> {
    succeeded: bool,
    steps: Vec<Step<'a>>,
}

enum Step<'a> {
    Plain(&'a Request),
    Nested(SelectedOps<'a>),
}

/// Limits the size of all reads in a transaction to the size of the store. A transaction can always
/// read every key once, but repeated reads cannot exhaust the memory.
///
/// The limit affects only the response, never the writes: a replay, which reads nothing, must
/// produce the same state.
pub(super) struct ReadBudget {
    /// The number of bytes that may still be read.
    left: usize,
}

impl ReadBudget {
    /// The minimum budget in bytes.
    const MIN_BYTES: usize = 16 << 20;

    pub(super) fn of(state: &State) -> Self {
        Self {
            left: state.bytes() + Self::MIN_BYTES,
        }
    }

    /// No reads, for a transaction whose response is not needed.
    pub(super) fn none() -> Self {
        Self { left: 0 }
    }

    fn range(&mut self, state: &State, request: &RangeRequest) -> RangeResponse {
        if self.left == 0 {
            return RangeResponse::default();
        }
        let found = range::range(&state.mvcc, request);
        let bytes = found.kvs.iter().map(mvcc::size).sum::<usize>();
        // counting keys takes time as well
        let counted = usize::try_from(found.count).unwrap_or(0) * COUNTED_BYTES;
        self.left = self.left.saturating_sub(bytes.max(counted));
        found
    }

    fn complete(&self, response: TxnResponse) -> Result<TxnResponse, RequestError> {
        match self.left {
            0 => Err(RequestError::AnswerTooLarge),
            _ => Ok(response),
        }
    }
}

/// The cost of a key that is only counted.
const COUNTED_BYTES: usize = 256;

impl State {
    /// Runs a transaction.
    pub(super) fn txn(
        &mut self,
        txn: &TxnRequest,
        mut reads: ReadBudget,
        changes: &mut Vec<Change>,
    ) -> Result<TxnResponse, RequestError> {
        let selected = choose(self, txn);
        check(self, &selected)?;
        let response = run(&mut self.writer(changes), &mut reads, &selected);
        reads.complete(response)
    }
}

fn choose<'a>(state: &State, txn: &'a TxnRequest) -> SelectedOps<'a> {
    let succeeded = txn.compare.iter().all(|compare| holds(state, compare));
    let ops = if succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    let steps = ops
        .iter()
        .filter_map(|op| op.request.as_ref())
        .map(|request| match request {
            Request::RequestTxn(nested) => Step::Nested(choose(state, nested)),
            plain => Step::Plain(plain),
        });
    SelectedOps {
        succeeded,
        steps: steps.collect(),
    }
}

/// Refuses operations that refer to missing keys, leases or revisions. As in etcd, all puts are
/// checked before the reads, which decides between several errors.
fn check(state: &State, selected: &SelectedOps<'_>) -> Result<(), RequestError> {
    check_each(selected, &|request| match request {
        Request::RequestPut(put) => {
            check_previous(state, put)?;
            check_lease(state, put)
        }
        _ => Ok(()),
    })?;
    check_each(selected, &|request| match request {
        Request::RequestRange(range) => range::check_revision(&state.mvcc, range),
        _ => Ok(()),
    })
}

fn check_each(
    selected: &SelectedOps<'_>,
    check: &impl Fn(&Request) -> Result<(), RequestError>,
) -> Result<(), RequestError> {
    selected.steps.iter().try_for_each(|step| match step {
        Step::Plain(request) => check(request),
        Step::Nested(nested) => check_each(nested, check),
    })
}

fn run(
    writer: &mut WriteTxn<'_>,
    reads: &mut ReadBudget,
    selected: &SelectedOps<'_>,
) -> TxnResponse {
    let responses = selected
        .steps
        .iter()
        .map(|step| run_step(writer, reads, step))
        .collect();
    TxnResponse {
        header: writer.state().header(),
        succeeded: selected.succeeded,
        responses,
    }
}

fn run_step(writer: &mut WriteTxn<'_>, reads: &mut ReadBudget, step: &Step<'_>) -> ResponseOp {
    let response = match step {
        Step::Plain(Request::RequestRange(request)) => {
            Response::ResponseRange(reads.range(writer.state(), request))
        }
        Step::Plain(Request::RequestPut(put)) => Response::ResponsePut(writer.put(put)),
        Step::Plain(Request::RequestDeleteRange(delete)) => {
            Response::ResponseDeleteRange(writer.delete_range(delete))
        }
        Step::Plain(Request::RequestTxn(_)) => Response::ResponseTxn(TxnResponse::default()),
        Step::Nested(nested) => Response::ResponseTxn(run(writer, reads, nested)),
    };
    ResponseOp {
        response: Some(response),
    }
}

/// Whether a comparison holds for all keys of its range. A missing key has zero revisions and
/// equals no value.
fn holds(state: &State, compare: &Compare) -> bool {
    let range = KeyRange::new(compare.key.clone(), &compare.range_end);
    let mut found = state.mvcc.scan(&range, state.revision()).peekable();
    if found.peek().is_none() {
        return compare.target() != CompareTarget::Value
            && holds_for(compare, &KeyValue::default());
    }
    found.all(|kv| holds_for(compare, kv))
}

fn holds_for(compare: &Compare, kv: &KeyValue) -> bool {
    let order = match compare.target() {
        CompareTarget::Version => kv.version.cmp(&number(compare)),
        CompareTarget::Create => kv.create_revision.cmp(&number(compare)),
        CompareTarget::Mod => kv.mod_revision.cmp(&number(compare)),
        CompareTarget::Lease => kv.lease.cmp(&number(compare)),
        CompareTarget::Value => kv.value.cmp(&value(compare)),
    };
    match compare.result() {
        CompareResult::Equal => order == Ordering::Equal,
        CompareResult::NotEqual => order != Ordering::Equal,
        CompareResult::Greater => order == Ordering::Greater,
        CompareResult::Less => order == Ordering::Less,
    }
}

/// The number to compare with; 0 if it is missing.
fn number(compare: &Compare) -> i64 {
    match (&compare.target_union, compare.target()) {
        (Some(TargetUnion::Version(n)), CompareTarget::Version)
        | (Some(TargetUnion::CreateRevision(n)), CompareTarget::Create)
        | (Some(TargetUnion::ModRevision(n)), CompareTarget::Mod)
        | (Some(TargetUnion::Lease(n)), CompareTarget::Lease) => *n,
        _ => 0,
    }
}

fn value(compare: &Compare) -> Bytes {
    match &compare.target_union {
        Some(TargetUnion::Value(value)) => value.clone(),
        _ => Bytes::new(),
    }
}

/// Whether the transaction has no writes, so that it does not need the log.
pub(crate) fn is_read_only(txn: &TxnRequest) -> bool {
    let reads = |op: &RequestOp| match &op.request {
        Some(Request::RequestRange(_)) | None => true,
        Some(Request::RequestTxn(nested)) => is_read_only(nested),
        Some(_) => false,
    };
    txn.success.iter().chain(&txn.failure).all(reads)
}

impl State {
    /// Runs a read-only transaction.
    pub(crate) fn read_txn(&self, txn: &TxnRequest) -> Result<TxnResponse, RequestError> {
        let selected = choose(self, txn);
        check(self, &selected)?;
        let mut reads = ReadBudget::of(self);
        let response = self.read(&mut reads, &selected);
        reads.complete(response)
    }

    fn read(&self, reads: &mut ReadBudget, selected: &SelectedOps<'_>) -> TxnResponse {
        let mut read = |step: &Step<'_>| match step {
            Step::Plain(Request::RequestRange(request)) => {
                Some(Response::ResponseRange(reads.range(self, request)))
            }
            Step::Plain(_) => None,
            Step::Nested(nested) => Some(Response::ResponseTxn(self.read(reads, nested))),
        };
        let responses = selected.steps.iter().map(|step| ResponseOp {
            response: read(step),
        });
        TxnResponse {
            header: self.header(),
            succeeded: selected.succeeded,
            responses: responses.collect(),
        }
    }
}
