//! The store starts even if its log has entries that cannot be applied.

#![allow(clippy::unwrap_used)]

use prost::Message as _;
use raft::eraftpb::Entry;

use crate::log::Batch;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use crate::proto::storepb::Command;
use crate::proto::storepb::command::Op;
use crate::raft_node::Save;
use crate::{Error, MemoryLog, Store};

fn put(key: &'static str) -> Op {
    Op::Put(PutRequest {
        key: key.into(),
        ..Default::default()
    })
}

fn txn(success: Vec<Request>) -> TxnRequest {
    let op = |request| RequestOp {
        request: Some(request),
    };
    TxnRequest {
        success: success.into_iter().map(op).collect(),
        ..Default::default()
    }
}

/// A log with commands that have not been applied, as after a crash.
fn log(commands: impl IntoIterator<Item = Op>) -> MemoryLog {
    append(MemoryLog::new(), commands)
}

fn append(log: MemoryLog, commands: impl IntoIterator<Item = Op>) -> MemoryLog {
    let entry = |(command, index)| Entry {
        index,
        term: 1,
        data: Command { op: Some(command) }.encode_to_vec(),
        ..Default::default()
    };
    let save = Save {
        entries: commands.into_iter().zip(2..).map(entry).collect(),
        ..Default::default()
    };
    log.commit(Batch {
        save: Some(save),
        checkpoint: None,
    });
    log
}

async fn keys(store: &Store) -> Vec<String> {
    let all = RangeRequest {
        key: b"\0"[..].into(),
        range_end: b"\0"[..].into(),
        ..Default::default()
    };
    let found = store.node().state().range(&all).unwrap().kvs;
    let text = |kv: crate::proto::mvccpb::KeyValue| String::from_utf8(kv.key.to_vec()).unwrap();
    found.into_iter().map(text).collect()
}

#[tokio::test]
async fn an_entry_that_cannot_be_decoded_is_an_error() {
    let nested = (0..60).fold(txn(vec![]), |inner, _| {
        txn(vec![Request::RequestTxn(inner)])
    });
    let log = log([put("a"), Op::Txn(nested), put("b")]);
    let error = Store::on(&log).await.err().unwrap();
    assert!(
        matches!(error, Error::UndecodableEntry { index: 3, .. }),
        "{error}"
    );
}

/// The version of the key `defect` overflows at its next write, which panics only in a debug build.
#[cfg(debug_assertions)]
#[tokio::test]
async fn an_entry_that_panics_is_skipped_at_the_next_start() {
    use crate::state::{Change, Record, State};
    let kv = crate::proto::mvccpb::KeyValue {
        key: "defect".into(),
        version: i64::MAX,
        create_revision: 2,
        mod_revision: 2,
        ..Default::default()
    };
    let mut state = State::default();
    state.restore(Change::RecordAdded(Record { kv, sub: 0 }.into()));
    let commands = ["a", "defect", "b", "defect", "c"].map(put);
    let log = append(MemoryLog::with_state(state), commands);
    let store = Store::on(&log).await.unwrap();
    assert_eq!(keys(&store).await, ["a", "b", "c", "defect"]);

    assert!(store.node().propose(put("defect")).await.is_err());
    let ended = store.closed().await.unwrap_err();
    assert!(matches!(*ended, Error::Entry { .. }), "{ended}");
    let store = Store::on(&log).await.unwrap();
    assert_eq!(keys(&store).await, ["a", "b", "c", "defect"]);
    store.node().propose(put("d")).await.unwrap();
    store.close().await.unwrap();
    let store = Store::on(&log).await.unwrap();
    assert_eq!(keys(&store).await, ["a", "b", "c", "d", "defect"]);
}

/// Earlier versions accepted the transaction with 128 × 128 reads.
#[tokio::test]
async fn a_replay_reads_nothing() {
    let everything = || {
        Request::RequestRange(RangeRequest {
            key: b"\0"[..].into(),
            range_end: b"\0"[..].into(),
            ..Default::default()
        })
    };
    let reads = || Request::RequestTxn(txn((0..128).map(|_| everything()).collect()));
    let mut steps: Vec<_> = (0..128).map(|_| reads()).collect();
    steps.push(Request::RequestPut(PutRequest {
        key: "read".into(),
        ..Default::default()
    }));
    let values = (0..20).map(|i| {
        Op::Put(PutRequest {
            key: format!("k{i:02}").into(),
            value: vec![0; 1 << 20].into(),
            ..Default::default()
        })
    });
    // reading everything would return 327 GB
    let log = log(values.chain([Op::Txn(txn(steps))]));
    let store = Store::on(&log).await.unwrap();
    assert_eq!(keys(&store).await.len(), 21);
}

#[tokio::test]
async fn a_panic_of_the_store_is_reported_as_an_error() {
    let store = Store::in_memory().await.unwrap();
    let (sender, end) = tokio::sync::watch::channel(None);
    let node = store.node();
    crate::replica::run(node, async { panic!("on purpose") }, sender).await;
    let ended = crate::ended(end).await.unwrap_err();
    assert!(matches!(*ended, Error::Panicked { .. }), "{ended}");
}
