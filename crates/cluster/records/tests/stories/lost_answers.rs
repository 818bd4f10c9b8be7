//! Requests that etcd executes, and whose answers are lost: they succeed and take effect once.

use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use records::{Precondition, Registry, WriteOutcome};

use crate::etcd_process::Etcd;
use crate::fixtures::{assign, file, id, join, lead, running, unit, write};
use crate::proxy::Proxy;
use crate::server::PREFIX;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unit_is_written_once() {
    let Some((_etcd, proxy, registry)) = start().await else {
        return;
    };
    proxy.drop_next_answer();
    let outcome = registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    assert!(proxy.has_dropped_answer());
    let revision = registry
        .unit_snapshot(&[unit("a.service")])
        .await
        .unwrap()
        .revisions["a.service"];
    assert_eq!(outcome, [WriteOutcome::Written(revision)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_is_repeated() {
    let Some((_etcd, proxy, registry)) = start().await else {
        return;
    };
    registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    proxy.drop_next_answer();
    let cluster = registry
        .snapshot(&[records::RecordKind::Units])
        .await
        .unwrap();
    assert!(proxy.has_dropped_answer());
    assert_eq!(cluster.units.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_recognizes_its_own_commit() {
    let Some((_etcd, proxy, registry)) = start().await else {
        return;
    };
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("a").hash();
    for name in ["a.service", "b.service", "c.service"] {
        proxy.drop_next_answer();
        leader.commit(&[assign(name, "m1", hash)]).await.unwrap();
        assert!(proxy.has_dropped_answer());
    }
    assert_eq!(registry.mirror().await.cluster().targets.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machine_recognizes_its_own_registration() {
    let Some((_etcd, proxy, registry)) = start().await else {
        return;
    };
    let member = join(&registry, "m1").await;
    proxy.drop_next_answer();
    let leadership = lead(&member).await;
    assert!(proxy.has_dropped_answer());
    assert_eq!(registry.mirror().await.cluster().leader, Some(id("m1")));
    leadership.resign().await.unwrap();

    proxy.drop_next_answer();
    let again = join(&registry, "m1").await;
    assert!(proxy.has_dropped_answer());
    assert_eq!(
        (again.lease, again.generation),
        (member.lease, member.generation)
    );
}

/// A request that timed out may be delayed, and arrive after a newer state of the same unit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_unit_state_does_not_replace_a_newer_one() {
    let Some((etcd, proxy, registry)) = start().await else {
        return;
    };
    let member = join(&registry, "m1").await;
    let (name, state) = (unit("a.service"), running(file("a").hash()));
    let key = format!("{PREFIX}state/{name}/m1");
    let delayed = Txn::new()
        .when([Compare::mod_revision(
            format!("{PREFIX}sequence/m1"),
            CompareOp::Equal,
            0,
        )])
        .and_then([TxnOp::delete(key, None)]);
    let publish = async |state| member.publish(&[(name.clone(), state)]).await.unwrap();

    proxy.drop_next_answer();
    publish(None).await;
    assert!(proxy.has_dropped_answer());
    publish(Some(state.clone())).await;
    let answer = etcd.client().await.txn(delayed).await.unwrap();
    assert!(!answer.succeeded(), "the unit runs again");
    let states = registry.unit_states(std::slice::from_ref(&name)).await;
    assert_eq!(states.unwrap()[&name][&id("m1")], state);
    // the sequence continues
    publish(None).await;
    member.leave().await.unwrap();
}

/// Connects to etcd through a proxy. `None` if etcd is not installed.
async fn start() -> Option<(Etcd, Proxy, Registry)> {
    let etcd = Etcd::start(&[]).await?;
    let proxy = Proxy::start(&etcd.url()).await;
    let registry = etcd.registry_through(&proxy).await;
    registry.ping().await.unwrap();
    Some((etcd, proxy, registry))
}
