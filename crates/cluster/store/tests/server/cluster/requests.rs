//! Requests to compare two clusters: some that are chosen, and any number of random ones.

use prost::bytes::Bytes;
use testkit::Rng;

use crate::proto::etcdserverpb::compare::TargetUnion;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};

/// A request to a member.
#[derive(Debug, Clone)]
pub(crate) enum Call {
    Put(PutRequest),
    Range(RangeRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    Grant(LeaseGrantRequest),
    Revoke(LeaseRevokeRequest),
    TimeToLive(LeaseTimeToLiveRequest),
    Leases,
    Watch(WatchCreateRequest),
}

/// Requests at the limits of what etcd accepts, and beyond. They leave no keys behind.
///
/// A sort target that does not exist is missing: it ends the process of etcd 3.4. The store refuses
/// it, as etcd 3.5 does.
pub(crate) fn chosen() -> Vec<Call> {
    let key = Bytes::from_static(b"key");
    let put = PutRequest {
        key: key.clone(),
        value: key.clone(),
        ..Default::default()
    };
    let repeated = |count| {
        let read = Request::RequestRange(RangeRequest {
            key: key.clone(),
            ..Default::default()
        });
        Call::Txn(TxnRequest {
            success: vec![op(read); count],
            ..Default::default()
        })
    };
    vec![
        Call::Put(PutRequest::default()),
        Call::Put(PutRequest {
            ignore_value: true,
            ..put.clone()
        }),
        Call::Put(PutRequest {
            ignore_lease: true,
            lease: 1,
            ..put.clone()
        }),
        Call::Put(PutRequest {
            ignore_lease: true,
            ..put.clone()
        }),
        Call::Put(PutRequest {
            lease: 77,
            ..put.clone()
        }),
        Call::Put(PutRequest {
            value: vec![b'x'; (3 << 19) + 1].into(),
            ..put.clone()
        }),
        Call::Range(RangeRequest::default()),
        Call::Delete(DeleteRangeRequest::default()),
        Call::Txn(TxnRequest::default()),
        Call::Txn(TxnRequest {
            success: vec![op(Request::RequestPut(put.clone())); 2],
            ..Default::default()
        }),
        Call::Txn(TxnRequest {
            failure: vec![RequestOp { request: None }],
            ..Default::default()
        }),
        repeated(128),
        repeated(129),
        Call::Compact(CompactionRequest::default()),
        Call::Compact(CompactionRequest {
            revision: 1_000_000,
            physical: false,
        }),
        Call::Grant(LeaseGrantRequest {
            ttl: 9_000_000_001,
            id: 5,
        }),
        Call::Grant(LeaseGrantRequest { ttl: 0, id: 5 }),
        Call::Revoke(LeaseRevokeRequest { id: 5 }),
        Call::Revoke(LeaseRevokeRequest { id: 5 }),
        Call::TimeToLive(LeaseTimeToLiveRequest { id: 5, keys: true }),
    ]
}

/// A random request. `revision` is the current one.
pub(crate) fn random(rng: &mut Rng, revision: i64) -> Call {
    match rng.below(40) {
        0..=8 => Call::Put(put(rng)),
        9..=17 => Call::Range(range(rng, revision)),
        18..=20 => Call::Delete(delete(rng)),
        21..=30 => Call::Txn(txn(rng, revision, 2)),
        31 => Call::Compact(CompactionRequest {
            revision: near(rng, revision) - 5,
            physical: rng.one_in(2),
        }),
        32 | 33 => Call::Grant(LeaseGrantRequest {
            ttl: 1_000 + rng.below(3) as i64,
            id: lease(rng),
        }),
        34 => Call::Revoke(LeaseRevokeRequest { id: lease(rng) }),
        35 => Call::TimeToLive(LeaseTimeToLiveRequest {
            id: lease(rng),
            keys: rng.one_in(2),
        }),
        36 => Call::Leases,
        _ => Call::Watch(watch(rng, revision)),
    }
}

fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn put(rng: &mut Rng) -> PutRequest {
    let ignore_value = rng.one_in(8);
    let ignore_lease = rng.one_in(8);
    PutRequest {
        key: key(rng),
        value: if ignore_value && !rng.one_in(4) {
            Bytes::new()
        } else {
            value(rng)
        },
        lease: if rng.one_in(4) { lease(rng) } else { 0 },
        prev_kv: rng.one_in(2),
        ignore_value,
        ignore_lease,
    }
}

fn range(rng: &mut Rng, revision: i64) -> RangeRequest {
    let key = key(rng);
    let bound = |rng: &mut Rng| {
        if rng.one_in(10) {
            near(rng, revision)
        } else {
            0
        }
    };
    RangeRequest {
        range_end: range_end(rng, &key),
        key,
        limit: rng.pick(&[0, 0, 0, 1, 2, 5, -1]),
        revision: if rng.one_in(3) {
            near(rng, revision)
        } else {
            0
        },
        sort_order: rng.below(3) as i32,
        sort_target: rng.below(5) as i32,
        serializable: rng.one_in(2),
        keys_only: rng.one_in(5),
        count_only: rng.one_in(8),
        min_mod_revision: bound(rng),
        max_mod_revision: bound(rng),
        min_create_revision: bound(rng),
        max_create_revision: bound(rng),
    }
}

fn delete(rng: &mut Rng) -> DeleteRangeRequest {
    let key = key(rng);
    DeleteRangeRequest {
        range_end: if rng.one_in(3) {
            range_end(rng, &key)
        } else {
            Bytes::new()
        },
        key,
        prev_kv: rng.one_in(2),
    }
}

/// Limits a deletion without an end. In a transaction that also writes one of the keys, etcd
/// overlooks the conflict and the store refuses it.
fn bounded(mut delete: DeleteRangeRequest) -> DeleteRangeRequest {
    if delete.range_end == b"\0"[..] {
        delete.range_end = Bytes::from_static(b"c");
    }
    delete
}

/// All reads are possible: if one is not, only some members of etcd 3.4 refuse the transaction. The
/// others execute its writes.
fn txn(rng: &mut Rng, revision: i64, depth: usize) -> TxnRequest {
    let list = |rng: &mut Rng| {
        let length = rng.below(4);
        let requests = (0..length).map(|_| match rng.below(8) {
            0..=2 => Request::RequestPut(put(rng)),
            3..=5 => Request::RequestRange(RangeRequest {
                revision: rng.pick(&[0, 0, revision]),
                ..range(rng, revision)
            }),
            6 if depth > 0 => Request::RequestTxn(txn(rng, revision, depth - 1)),
            _ => Request::RequestDeleteRange(bounded(delete(rng))),
        });
        requests.map(op).collect()
    };
    TxnRequest {
        success: list(rng),
        failure: list(rng),
        compare: (0..rng.below(3)).map(|_| compare(rng, revision)).collect(),
    }
}

fn compare(rng: &mut Rng, revision: i64) -> Compare {
    let target = rng.below(5);
    let target_union = match target {
        0 => TargetUnion::Version(rng.below(4) as i64),
        1 => TargetUnion::CreateRevision(near(rng, revision)),
        2 => TargetUnion::ModRevision(near(rng, revision)),
        3 => TargetUnion::Value(value(rng)),
        _ => TargetUnion::Lease(lease(rng)),
    };
    let key = key(rng);
    Compare {
        result: rng.below(4) as i32,
        target: target as i32,
        range_end: if rng.one_in(4) {
            range_end(rng, &key)
        } else {
            Bytes::new()
        },
        key,
        target_union: Some(target_union).filter(|_| !rng.one_in(10)),
    }
}

fn watch(rng: &mut Rng, revision: i64) -> WatchCreateRequest {
    let key = key(rng);
    WatchCreateRequest {
        range_end: range_end(rng, &key),
        key,
        start_revision: if rng.one_in(4) {
            0
        } else {
            near(rng, revision)
        },
        filters: rng.pick(&[vec![], vec![], vec![0], vec![1]]),
        prev_kv: rng.one_in(2),
        ..Default::default()
    }
}

/// One of six keys, so that requests meet. etcd does not keep the order of equal values when it
/// sorts more.
fn key(rng: &mut Rng) -> Bytes {
    match rng.below(60) {
        0 => Bytes::new(),
        _ => format!("{}{}", rng.pick(&["a", "b", "b/"]), rng.below(2)).into(),
    }
}

fn range_end(rng: &mut Rng, start: &Bytes) -> Bytes {
    match rng.below(6) {
        0 => Bytes::new(),
        1 => Bytes::from_static(b"\0"),
        2 => key(rng),
        3 => start.clone(),
        _ => Bytes::from_static(b"c"),
    }
}

fn value(rng: &mut Rng) -> Bytes {
    rng.pick(&["", "x", "y", "z"]).into()
}

fn lease(rng: &mut Rng) -> i64 {
    rng.below(4) as i64 + 1
}

/// A revision of the recent past, or a future one.
fn near(rng: &mut Rng, revision: i64) -> i64 {
    revision + 2 - rng.below(14) as i64
}
