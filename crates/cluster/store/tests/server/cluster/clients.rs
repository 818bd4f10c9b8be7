//! Clusters with more members than copies.

use std::time::Duration;

use etcd_client::{PutOptions, WatchOptions};
use store::{DiskTest, Place, Role};
use tokio::time::{sleep, timeout};

use super::members::Members;
use super::repeat::{PATIENCE, repeat};

#[tokio::test(flavor = "multi_thread")]
async fn a_client_serves_the_api_and_its_renewals_outlast_the_leader() {
    let mut members = Members::with_clients(7).await;
    let mut client = members.client(6).await;
    let lease = repeat(async || client.lease_grant(600, None).await)
        .await
        .id();
    let options = PutOptions::new().with_lease(lease);
    repeat(async || client.put("key", "1", Some(options.clone())).await).await;
    let from_start = WatchOptions::new().with_start_revision(1);
    let mut watch = repeat(async || client.watch("key", Some(from_start.clone())).await).await;
    assert!(watch.message().await.unwrap().unwrap().created());
    assert!(!watch.message().await.unwrap().unwrap().events().is_empty());
    let hidden = client.get("\0store/member/m0", None).await.unwrap_err();
    assert!(hidden.to_string().contains("permission denied"), "{hidden}");

    let (mut keeper, mut answers) = repeat(async || client.lease_keep_alive(lease).await).await;
    let leader = members.leader().await;
    members.kill(leader).await;
    keeper.keep_alive().await.unwrap();
    assert_eq!(answers.message().await.unwrap().unwrap().ttl(), 600);
    assert_eq!(members.get(6, "key").await.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_takes_the_place_of_a_lost_copy_until_that_returns() {
    let mut members = Members::with_clients(6).await;
    members.put(5, "key", "1").await;
    members.kill(1).await;
    assert_eq!(members.wait_for_copies().await, [0, 2, 3, 4, 5]);
    members.restart(1).await;
    let copies = members.wait_for_copies().await;
    let client = (0..6).find(|member| !copies.contains(member)).unwrap();
    assert_eq!(members.get(client, "key").await.count(), 1);

    // it starts again without any other member, and has neither a copy nor a leader
    members.stop(client).await;
    for member in &copies {
        members.kill(*member).await;
    }
    members.restart(client).await;
    let store = members.store(client);
    assert_eq!(
        (store.has_copy(), store.cluster_status().leader),
        (false, None)
    );
    for member in copies {
        members.restart(member).await;
    }
    assert_eq!(members.get(client, "key").await.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_whose_disk_takes_no_writes_leaves_the_copy_to_another() {
    let mut members = Members::with_clients(7).await;
    // permissions do not stop root, but a directory in the place of the file does
    std::fs::create_dir_all(members.directory(5).join("test")).unwrap();
    let tested = members.store(5).test_disk(PATIENCE).await;
    assert!(matches!(tested, Some(DiskTest::Failed(_))), "{tested:?}");
    members.kill(1).await;
    assert_eq!(members.wait_for_copies().await, [0, 2, 3, 4, 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn votes_move_to_clients_in_other_zones() {
    let members = Members::with_clients(7).await;
    for (member, zone) in [(5, "b"), (6, "c")] {
        let (address, zone) = (members.address(member).to_owned(), zone.to_owned());
        members.store(member).set_place(Place { address, zone });
    }
    members
        .wait_for("a voter in each zone", |status| {
            let voters = status.members.iter().filter(|it| it.role == Role::Voter);
            status.members.len() == 5 && voters.map(|it| &*it.name).skip(1).eq(["m5", "m6"])
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_follow_a_backup_that_one_of_them_restores_after_all_copies_are_lost() {
    let mut members = Members::with_clients(7).await;
    members.put(6, "key", "1").await;
    let backup = members.directory(9);
    members.store(6).backup(&backup).await.unwrap();
    for member in 0..6 {
        members.kill(member).await;
    }
    store::restore(&backup, &members.directory(5))
        .await
        .unwrap();
    members.restart(5).await;
    assert_eq!(members.get(6, "key").await.count(), 1);
    timeout(PATIENCE, members.store(6).wait_for_copy())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_becomes_the_only_copy_before_it_replaces_the_records() {
    let members = Members::with_clients(7).await;
    let store = members.store(6);
    timeout(PATIENCE, store.leader_after(None)).await.unwrap();
    store.remove_others().await.unwrap();
    let noticed = timeout(PATIENCE, members.store(1).left_behind());
    noticed.await.expect("the others do not go on");
    let copies = store.cluster_status().members;
    assert_eq!(Vec::from_iter(copies.iter().map(|it| &it.name)), ["m6"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_reports_a_client_that_it_does_not_hear() {
    let mut members = Members::with_clients(7).await;
    // so that the members know all others
    for member in 0..5 {
        members.stop(member).await;
        members.restart(member).await;
    }
    members.kill(6).await;
    let reported = async {
        loop {
            let silent = (0..6).flat_map(|it| members.store(it).silent_members().borrow().clone());
            if silent.eq(["m6"]) {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, reported).await.unwrap();
}
