//! Several stores as one cluster, with real files and connections.

mod answers;
mod clients;
#[allow(dead_code)]
#[path = "../../examples/bench/servers.rs"]
mod etcds;
mod members;
mod peers;
mod repeat;
mod requests;
mod same_answers;

use std::time::Duration;

use etcd_client::{Client, Error, GetOptions, PutOptions, Txn, TxnOp, WatchOptions};
use members::Members;
use repeat::{PATIENCE, repeat};
use store::Role;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_learns_who_leads() {
    let mut members = Members::new().await;
    members.add().await;
    let store = members.store(1);
    let learned = async {
        let mut leader = None;
        while leader.as_deref() != Some("m0") {
            leader = store.leader_after(leader.as_deref()).await;
        }
    };
    timeout(PATIENCE, learned).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_hands_over_first() {
    let mut members = Members::start(3).await;
    let leader = members.leader().await;
    members.stop(leader).await;
    // no election timeout has passed; the successor may still be collecting votes
    let followed = [1, 2].map(|n| members.store((leader + n) % 3).cluster_status().leader);
    let stopped = Some(format!("m{leader}"));
    assert!(followed.iter().any(|it| *it != stopped), "{followed:?}");
    members.put((leader + 1) % 3, "key", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_hands_its_vote_over_before_it_is_switched_off() {
    let mut members = Members::new().await;
    members.add().await;
    members
        .wait_for("a standby", |status| {
            let standby = status.members.iter().find(|m| m.role == Role::Standby);
            standby.is_some_and(|it| it.online == Some(true) && it.lag == 0)
        })
        .await;
    members.put(1, "before", "").await;
    members.store(0).announce_departure();
    let started = Instant::now();
    members.store(0).hand_over_vote().await;
    // after this time it may have given up: the standby has not answered, or does not lead yet
    if started.elapsed() >= Duration::from_secs(2) {
        members.store(0).hand_over_vote().await;
        members
            .wait_for("new leader", |status| {
                status.leader.as_deref() == Some("m1")
            })
            .await;
        members.put(0, "handed over", "").await;
    }
    members.stop(0).await;
    members.put(1, "after", "").await;

    // both are switched off: the one that votes keeps its vote
    members.restart(0).await;
    members.put(0, "together", "").await;
    members.store(0).announce_departure();
    members.store(1).announce_departure();
    members.store(1).hand_over_vote().await;
    members.stop(0).await;
    members.put(1, "alone", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_survive_the_loss_of_the_leader_and_expire_afterwards() {
    let mut members = Members::start(3).await;
    let leader = members.leader().await;
    let mut client = members.client((leader + 1) % 3).await;
    let kept = repeat(async || put_on_lease(&mut client, "kept", 600).await).await;
    repeat(async || put_on_lease(&mut client, "ends", 3).await).await;
    members.kill(leader).await;
    let renewed = async {
        loop {
            // the stream fails together with the leader
            if let Ok((mut keeper, mut answers)) = client.lease_keep_alive(kept).await
                && keeper.keep_alive().await.is_ok()
                && let Ok(Some(answer)) = answers.message().await
            {
                return answer.ttl();
            }
        }
    };
    assert_eq!(timeout(PATIENCE, renewed).await.unwrap(), 600);
    let expired = async {
        while repeat(async || client.get("ends", None).await)
            .await
            .count()
            > 0
        {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, expired).await.unwrap();
    let found = repeat(async || client.get("kept", None).await).await;
    assert_eq!(found.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_majority_ends_watches_and_refuses_requests() {
    let mut members = Members::start(3).await;
    let mut client = members.client(0).await;
    let mut watch = client.watch("key", None).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());
    members.kill(1).await;
    members.kill(2).await;
    let ended = timeout(PATIENCE, watch.message()).await;
    let error = ended.unwrap().unwrap_err();
    assert!(
        error.to_string().contains("etcdserver: no leader"),
        "{error}"
    );
    let error = client.get("key", None).await.unwrap_err();
    assert!(
        error.to_string().contains("etcdserver: request timed out"),
        "{error}"
    );
    let local = GetOptions::new().with_serializable();
    client.get("key", Some(local)).await.unwrap();

    members.restart(1).await;
    // two members are enough
    repeat(async || client.put("key", "", None).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_missed_much_receives_a_snapshot_and_serves_every_event() {
    let mut members = Members::start(3).await;
    members.put(0, "number", "0").await;
    let mut writer = members.client(0).await;
    members.kill(2).await;
    // more than the leader keeps for members that lag behind
    for number in 1..=60 {
        let fill = TxnOp::put("large", vec![b'x'; 400_000], None);
        let number = TxnOp::put("number", number.to_string(), None);
        let write = Txn::new().and_then([fill, number]);
        repeat(async || writer.txn(write.clone()).await).await;
    }
    members.restart(2).await;
    let options = WatchOptions::new().with_start_revision(1);
    let mut watch = members
        .client(2)
        .await
        .watch("number", Some(options))
        .await
        .unwrap();
    let mut seen = Vec::new();
    while seen.last() != Some(&60) {
        let response = timeout(PATIENCE, watch.message()).await;
        let response = response.expect("all events").unwrap().unwrap();
        let values = response.events().iter().map(|event| event.kv().unwrap());
        seen.extend(values.map(|kv| kv.value_str().unwrap().parse::<u32>().unwrap()));
    }
    // a repeated write is an event of its own
    seen.dedup();
    assert!(seen.into_iter().eq(0..=60));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_voter_leaves_one_of_two_voting() {
    let mut members = Members::start(3).await;
    members.remove("m2").await;
    members.kill(2).await;
    members
        .wait_for("one voter", |status| {
            let mut roles = roles(status);
            roles.sort_by_key(|role| *role == Role::Standby);
            roles == [Role::Voter, Role::Standby]
        })
        .await;
    members.put(1, "key", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_notices_when_it_returns() {
    let mut members = Members::start(3).await;
    members.kill(2).await;
    members.remove("m2").await;
    members.restart(2).await;
    let noticed = timeout(PATIENCE, members.store(2).left_behind()).await;
    assert_ne!(noticed.unwrap().address, members.address(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_starts_a_new_cluster_that_a_returning_member_joins() {
    let mut members = Members::start(3).await;
    members.put(0, "key", "value").await;
    let found = members.get(0, "key").await;
    let revision = found.header().unwrap().revision();
    members.kill(0).await;
    members.kill(1).await;
    members.kill(2).await;
    let previous = store::recover(&members.directory(0)).await.unwrap();
    assert!(previous.unwrap().exists(), "the previous store is kept");
    members.restart(0).await;
    members.wait_for_voters(1).await;
    let found = members.get(0, "key").await;
    assert_eq!(found.count(), 1);
    let skipped = found.header().unwrap().revision() - revision;
    assert!(skipped >= 1_000_000_000, "tokens made of revisions rise");

    members.restart(1).await;
    let found = timeout(PATIENCE, members.store(1).left_behind()).await;
    assert_eq!(found.unwrap().address, members.address(0));
    members.stop(1).await;
    store::set_aside(&members.directory(1)).unwrap().unwrap();
    members.restart(1).await;
    members
        .wait_for("a standby", |status| {
            roles(status) == [Role::Voter, Role::Standby]
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_becomes_a_new_cluster() {
    let mut members = Members::start(3).await;
    let mut client = members.client(1).await;
    let granted = repeat(async || client.lease_grant(3600, None).await).await;
    let options = PutOptions::new().with_lease(granted.id());
    repeat(async || client.put("leased", "1", Some(options.clone())).await).await;
    let backup = members.directory(9);
    members.store(1).backup(&backup).await.unwrap();
    members.put(1, "later", "1").await;
    members.store(0).remove_others().await.unwrap();
    members.stop(0).await;
    store::restore(&backup, &members.directory(0))
        .await
        .unwrap();
    members.restart(0).await;
    let noticed = timeout(PATIENCE, members.store(2).left_behind());
    noticed.await.expect("the others do not go on");
    assert_eq!(members.get(0, "leased").await.count(), 1);
    assert_eq!(members.get(0, "later").await.count(), 0);
    let mut client = members.client(0).await;
    repeat(async || client.lease_revoke(granted.id()).await).await;
    assert_eq!(members.get(0, "leased").await.count(), 0);
}

/// Writes a key on a new lease, and returns the lease.
async fn put_on_lease(client: &mut Client, key: &str, ttl: i64) -> Result<i64, Error> {
    loop {
        let lease = client.lease_grant(ttl, None).await?.id();
        let options = PutOptions::new().with_lease(lease);
        match client.put(key, "", Some(options)).await {
            // a short lease may expire first
            Err(Error::GRpcStatus(status)) if status.code() == Code::NotFound => {}
            written => return written.map(|_| lease),
        }
    }
}

fn roles(status: &store::ClusterStatus) -> Vec<Role> {
    status.members.iter().map(|member| member.role).collect()
}
