//! Requests: such as clients send, with extreme values and sizes, and damaged ones.

use prost::Message as _;
use prost::bytes::Bytes;
use testkit::Rng;

use crate::proto::etcdserverpb::compare::TargetUnion;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest,
};

pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";
pub(crate) const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
const TXN: &str = "/etcdserverpb.KV/Txn";
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";

/// The path and the message of a request.
pub(crate) fn any(rng: &mut Rng) -> (&'static str, Vec<u8>) {
    let (path, mut message) = valid(rng);
    if rng.one_in(3) {
        for _ in 0..=rng.below(4) {
            damage(rng, &mut message);
        }
    }
    (path, message)
}

fn valid(rng: &mut Rng) -> (&'static str, Vec<u8>) {
    match rng.below(16) {
        0..=2 => (PUT, put(rng).encode_to_vec()),
        3 => (RANGE, range(rng).encode_to_vec()),
        4 => (DELETE, delete(rng).encode_to_vec()),
        5 => {
            let revision = number(rng);
            let physical = rng.one_in(2);
            (
                COMPACT,
                CompactionRequest { revision, physical }.encode_to_vec(),
            )
        }
        6 => {
            let (id, ttl) = (lease(rng), number(rng));
            (GRANT, LeaseGrantRequest { id, ttl }.encode_to_vec())
        }
        7 => (
            REVOKE,
            LeaseRevokeRequest { id: lease(rng) }.encode_to_vec(),
        ),
        8 if rng.one_in(4) => (TXN, hollow(rng)),
        8 => (TXN, chain(rng).encode_to_vec()),
        9 => (TXN, crowd(rng).encode_to_vec()),
        _ => (TXN, txn(rng, 3).encode_to_vec()),
    }
}

/// Changes bytes as a defective or hostile client may.
fn damage(rng: &mut Rng, message: &mut Vec<u8>) {
    if message.is_empty() {
        return message.push(rng.next_u64() as u8);
    }
    let at = rng.below(message.len());
    match rng.below(5) {
        0 => message[at] ^= 1 << rng.below(8),
        1 => message[at] = rng.pick(&[0, 1, 0x7f, 0x80, 0xff]),
        2 => message.truncate(at),
        3 => message.insert(at, rng.next_u64() as u8),
        _ => {
            let length = rng.below((message.len() - at).min(64)) + 1;
            let part = message[at..at + length].to_vec();
            message.splice(at..at, part);
        }
    }
}

/// Comparisons or operations without content: two bytes each, and much more when they are decoded.
fn hollow(rng: &mut Rng) -> Vec<u8> {
    let list = rng.pick(&[0x0a, 0x12, 0x1a]);
    let length = rng.pick(&[1_000, 300_000, 1_000_000]);
    [list, 0].repeat(length)
}

/// Transactions in one another with a write in the innermost, often as many as some limit: the
/// store's own, and the decoder's with and without what the log adds.
fn chain(rng: &mut Rng) -> TxnRequest {
    let innermost = TxnRequest {
        success: vec![op(Request::RequestPut(PutRequest {
            key: key(rng),
            ..Default::default()
        }))],
        ..Default::default()
    };
    let depth = rng.pick(&[1, 16, 17, 48, 49, 49, 50, 60]);
    (0..depth).fold(innermost, |inner, _| TxnRequest {
        success: vec![op(Request::RequestTxn(inner))],
        ..Default::default()
    })
}

/// One costly operation again and again, as far as a message reaches.
fn crowd(rng: &mut Rng) -> TxnRequest {
    let one = match rng.below(5) {
        0 => Request::RequestPut(put(rng)),
        1 => Request::RequestDeleteRange(delete(rng)),
        _ => Request::RequestRange(RangeRequest {
            key: b"\0"[..].into(),
            range_end: b"\0"[..].into(),
            ..range(rng)
        }),
    };
    let most = (1 << 20) / (one.encoded_len() + 8);
    let length = rng.pick(&[64, 128, 129, 4_000, 60_000]).min(most);
    let list = |length| vec![op(one.clone()); length];
    let mut crowd = TxnRequest {
        success: list(length),
        ..Default::default()
    };
    if rng.one_in(2) {
        // the same number, spread over nested transactions
        let inner = TxnRequest {
            success: list(length.min(120)),
            ..Default::default()
        };
        let inner = op(Request::RequestTxn(inner));
        crowd.success = vec![inner; (length / 120).max(1)];
    }
    crowd
}

fn txn(rng: &mut Rng, depth: usize) -> TxnRequest {
    let mut list = |longest: usize| -> Vec<_> {
        let length = rng.below(longest);
        (0..length).map(|_| op(request(rng, depth))).collect()
    };
    let (success, failure) = (list(6), list(3));
    let compare = (0..rng.below(3)).map(|_| compare(rng)).collect();
    TxnRequest {
        compare,
        success,
        failure,
    }
}

fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn request(rng: &mut Rng, depth: usize) -> Request {
    match rng.below(8) {
        0..=3 => Request::RequestPut(put(rng)),
        4 | 5 => Request::RequestRange(range(rng)),
        6 if depth > 0 => Request::RequestTxn(txn(rng, depth - 1)),
        _ => Request::RequestDeleteRange(delete(rng)),
    }
}

fn compare(rng: &mut Rng) -> Compare {
    let union = match rng.below(5) {
        0 => Some(TargetUnion::Version(number(rng))),
        1 => Some(TargetUnion::CreateRevision(number(rng))),
        2 => Some(TargetUnion::ModRevision(number(rng))),
        3 => Some(TargetUnion::Value(key(rng))),
        _ => None,
    };
    Compare {
        result: rng.below(5) as i32,
        target: rng.below(6) as i32,
        key: key(rng),
        range_end: end(rng),
        target_union: union,
    }
}

fn put(rng: &mut Rng) -> PutRequest {
    let length = rng.pick(&[0, 1, 100, 100, 1_000, 100_000]);
    PutRequest {
        key: key(rng),
        value: vec![b'x'; length].into(),
        lease: if rng.one_in(3) { lease(rng) } else { 0 },
        prev_kv: rng.one_in(3),
        ignore_value: rng.one_in(10),
        ignore_lease: rng.one_in(10),
    }
}

fn range(rng: &mut Rng) -> RangeRequest {
    RangeRequest {
        key: key(rng),
        range_end: end(rng),
        limit: number(rng),
        revision: if rng.one_in(3) { number(rng) } else { 0 },
        sort_order: rng.below(4) as i32,
        sort_target: rng.below(6) as i32,
        keys_only: rng.one_in(4),
        count_only: rng.one_in(4),
        min_mod_revision: if rng.one_in(8) { number(rng) } else { 0 },
        ..Default::default()
    }
}

fn delete(rng: &mut Rng) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key(rng),
        range_end: if rng.one_in(4) {
            end(rng)
        } else {
            Bytes::new()
        },
        prev_kv: rng.one_in(2),
    }
}

fn key(rng: &mut Rng) -> Bytes {
    match rng.below(20) {
        0 => Bytes::new(),
        1 => Bytes::from_static(b"\0"),
        2 => vec![0xff; 2_000].into(),
        _ => format!("k{}", rng.below(90)).into(),
    }
}

fn end(rng: &mut Rng) -> Bytes {
    match rng.below(4) {
        0 => Bytes::from_static(b"\0"),
        1 => key(rng),
        _ => Bytes::new(),
    }
}

fn lease(rng: &mut Rng) -> i64 {
    rng.pick(&[0, 1, 2, 3, 4, -1, i64::MAX, i64::MIN])
}

fn number(rng: &mut Rng) -> i64 {
    let extreme = [
        0,
        1,
        -1,
        i64::MAX,
        i64::MIN,
        i64::from(u32::MAX),
        9_000_000_000,
    ];
    if rng.one_in(3) {
        rng.pick(&extreme)
    } else {
        rng.below(140) as i64
    }
}
