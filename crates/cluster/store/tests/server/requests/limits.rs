//! Requests that would cost more than they may: they are refused, and the store goes on.

use std::time::Duration;

use etcd_client::{
    AlarmAction, AlarmType, Channel, Client, Error, GetOptions, Txn, TxnOp, WatchOptions,
};
use store::{MemoryLog, Options, Store};

use super::options;

const MIB: usize = 1 << 20;

async fn client(store: &Store) -> Client {
    Client::from_channel(Channel::Custom(store.service()), None)
        .await
        .unwrap()
}

/// The text of a refusal by the server.
fn refusal<T: std::fmt::Debug>(answer: Result<T, Error>) -> String {
    match answer.unwrap_err() {
        Error::GRpcStatus(status) => status.message().to_owned(),
        other => panic!("not a refusal of the server: {other}"),
    }
}

fn all() -> GetOptions {
    GetOptions::new().with_from_key()
}

/// A transaction in a transaction, and so on, with a write in the innermost.
fn nested(depth: usize) -> Txn {
    let innermost = Txn::new().and_then([TxnOp::put("deep", "x", None)]);
    (0..depth).fold(innermost, |inner, _| {
        Txn::new().and_then([TxnOp::txn(inner)])
    })
}

const TOO_MANY: &str = "etcdserver: too many operations in txn request";

#[tokio::test]
async fn a_transaction_that_is_nested_too_deeply_is_refused() {
    let log = MemoryLog::new();
    let store = Store::on(&log).await.unwrap();
    let mut client = client(&store).await;
    for depth in 17..=49 {
        assert_eq!(refusal(client.txn(nested(depth)).await), TOO_MANY);
    }
    assert!(client.txn(nested(16)).await.unwrap().succeeded());
    // without a checkpoint, so that all is replayed
    let store = Store::on(&log).await.unwrap();
    let mut client = self::client(&store).await;
    assert_eq!(client.get("deep", None).await.unwrap().count(), 1);
}

#[tokio::test]
async fn nested_transactions_share_the_limit_of_operations() {
    let mut client = client(&Store::in_memory().await.unwrap()).await;
    let list = |count: usize| -> Vec<_> {
        let put = |i| TxnOp::put(format!("k{i}"), "", None);
        (0..count).map(put).collect()
    };
    // as much as etcd takes without nesting
    let flat = Txn::new().and_then(list(128)).or_else(list(128));
    assert!(client.txn(flat).await.unwrap().succeeded());

    let reads = || Txn::new().and_then((0..100).map(|_| TxnOp::get("a", None)).collect::<Vec<_>>());
    let wide = Txn::new().and_then((0..4).map(|_| TxnOp::txn(reads())).collect::<Vec<_>>());
    assert_eq!(refusal(client.txn(wide).await), TOO_MANY);
}

#[tokio::test]
async fn the_reads_of_a_transaction_are_limited_to_the_size_of_the_store() {
    let mut client = client(&Store::in_memory().await.unwrap()).await;
    for i in 0..40 {
        client
            .put(format!("k{i}"), vec![0; MIB], None)
            .await
            .unwrap();
    }
    let reads = |times| -> Vec<_> { (0..times).map(|_| TxnOp::get("", Some(all()))).collect() };
    let once = client.txn(Txn::new().and_then(reads(1))).await;
    assert!(once.is_ok() || refusal(once).contains("decoded message length too large"));

    let too_much = "etcdserver: the transaction reads more than the store holds";
    let read = client.txn(Txn::new().and_then(reads(128))).await;
    assert!(refusal(read).starts_with(too_much));
    let mut writing = reads(127);
    writing.push(TxnOp::put("written", "x", None));
    let written = client.txn(Txn::new().and_then(writing)).await;
    assert!(refusal(written).contains("its writes, if any, are done"));
    assert_eq!(client.get("written", None).await.unwrap().count(), 1);
}

/// The history is compacted by its size, and a watcher that reads as it is written misses nothing,
/// or is told.
#[tokio::test(flavor = "multi_thread")]
async fn the_size_of_the_history_is_limited() {
    let store = Store::in_memory().await.unwrap();
    let mut client = client(&store).await;
    let mut watch = client
        .watch("big", Some(WatchOptions::new().with_start_revision(2)))
        .await
        .unwrap();
    let mut writer = client.clone();
    let writing = tokio::spawn(async move {
        for _ in 0..200 {
            writer.put("big", vec![0; MIB], None).await.unwrap();
        }
        writer.delete("big", None).await.unwrap()
    });
    let (mut next, mut gone) = (2, false);
    while !gone {
        let response = watch.message().await.unwrap().unwrap();
        if response.compact_revision() > 0 {
            assert!(response.compact_revision() > next);
            next = response.compact_revision();
            let options = WatchOptions::new().with_start_revision(next);
            watch = client.watch("big", Some(options)).await.unwrap();
            continue;
        }
        for event in response.events() {
            let kv = event.kv().unwrap();
            assert_eq!(kv.mod_revision(), next, "an event is missing");
            next += 1;
            gone = kv.version() == 0;
        }
    }
    writing.await.unwrap();
    // the deletion made the last value a part of the history: it may be compacted away any moment
    let old = client
        .get("big", Some(GetOptions::new().with_revision(2)))
        .await;
    assert_eq!(
        refusal(old),
        "etcdserver: mvcc: required revision has been compacted"
    );
    let old = GetOptions::new().with_revision(201);
    assert_eq!(
        client
            .get("big", Some(old.with_keys_only()))
            .await
            .unwrap()
            .count(),
        1
    );
}

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

#[tokio::test]
async fn a_full_store_refuses_writes_until_keys_are_deleted() {
    const VALUE: usize = 64 << 10;
    let dir = tempfile::tempdir().unwrap();
    let open = |quota_bytes| {
        Store::open(Options {
            quota_bytes,
            ..options(dir.path())
        })
    };
    let store = open(16 * VALUE).await.unwrap();
    let mut client = client(&store).await;
    let mut filled = 0;
    let refused = loop {
        match client
            .put(format!("k/{filled}"), vec![0; VALUE], None)
            .await
        {
            Ok(_) => filled += 1,
            refused => break refusal(refused),
        }
    };
    assert_eq!((refused.as_str(), filled), (NO_SPACE, 15));
    assert!(*store.quota_exceeded().borrow());
    let list = (AlarmAction::Get, AlarmType::None);
    let alarms = client.alarm(list.0, list.1, None).await.unwrap();
    assert_eq!(alarms.alarms()[0].alarm(), AlarmType::Nospace);

    // it starts as it is, and with a lower quota too
    store.close().await.unwrap();
    let store = open(4 * VALUE).await.unwrap();
    let mut client = self::client(&store).await;
    assert_eq!(refusal(client.put("small", "x", None).await), NO_SPACE);
    store.close().await.unwrap();
    let store = open(16 * VALUE).await.unwrap();
    let mut client = self::client(&store).await;

    let big = || vec![0; VALUE];
    // what replaces keys is let through, and so is a lease
    client.put("k/3", big(), None).await.unwrap();
    client.lease_grant(60, None).await.unwrap();
    let replace = [TxnOp::delete("k/0", None), TxnOp::put("gone", "k/0", None)];
    assert_eq!(refusal(client.put("big", big(), None).await), NO_SPACE);
    client.txn(Txn::new().and_then(replace)).await.unwrap();
    let half = etcd_client::DeleteOptions::new().with_range("k/5");
    client.delete("k/1", Some(half)).await.unwrap();
    // the compaction that frees the space comes by itself, a moment later
    let freed = async {
        while client.put("big", big(), None).await.is_err() || *store.quota_exceeded().borrow() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), freed)
        .await
        .unwrap();
    assert!(
        client
            .alarm(list.0, list.1, None)
            .await
            .unwrap()
            .alarms()
            .is_empty()
    );
    store.close().await.unwrap();
}
