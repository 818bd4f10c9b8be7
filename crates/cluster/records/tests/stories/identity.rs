//! The records of members, users and join tokens.

use std::time::Duration;

use api_types::v2::Role;
use records::{AuthorityRecord, IdentityRecords, JoinCheck, JoinPermit, MemberRecord, UserRecord};

use crate::fixtures::{id, soon};
use crate::server::Server;

on_both!(
    cluster_is_created_once,
    token_admits_machines_until_it_expires_or_is_withdrawn,
    machine_that_is_a_member_cannot_join,
    access_list_follows_members_and_users,
    other_records_are_not_affected,
);

const NOW: Duration = Duration::from_secs(1_000_000);
const HOUR: Duration = Duration::from_secs(3600);

fn authority(name: &str) -> AuthorityRecord {
    AuthorityRecord {
        certificate: format!("certificate of {name}"),
        key: format!("key of {name}"),
        retired_credential_keys: Vec::new(),
    }
}

fn member(name: &str) -> MemberRecord {
    MemberRecord {
        fingerprint: format!("fingerprint of {name}"),
        address: format!("{name}.example"),
        port: 7443,
        hostname: String::new(),
        certificate: format!("certificate of {name}"),
        certificate_request: format!("request of {name}"),
        renewal: None,
        peer: None,
        preferred_network: None,
        unknown_fields: model::UnknownFields::default(),
    }
}

/// Creates a cluster with one member. Returns the CA that the records have then.
async fn create(records: &IdentityRecords, ca: &str, name: &str) -> AuthorityRecord {
    records
        .create_cluster(&authority(ca), &id(name), &member(name))
        .await
        .unwrap()
}

async fn add(
    records: &IdentityRecords,
    permit: &JoinPermit,
    name: &str,
    member: &MemberRecord,
) -> bool {
    let added = records.add_member(permit, &id(name), member).await;
    added.unwrap()
}

async fn join(records: &IdentityRecords, token: &str, name: &str) -> bool {
    match records.check_join(token, NOW, &id(name)).await.unwrap() {
        JoinCheck::Permitted(permit) => add(records, &permit, name, &member(name)).await,
        _ => false,
    }
}

async fn cluster_is_created_once(server: Server) {
    let records = server.registry().await.hidden_identity_records();
    assert_eq!(records.authority().await.unwrap(), None);
    for _ in 0..2 {
        assert_eq!(create(&records, "a", "m1").await, authority("a"));
    }
    assert_eq!(create(&records, "b", "m2").await, authority("a"));
    assert_eq!(records.authority().await.unwrap(), Some(authority("a")));
    assert_eq!(records.member(&id("m1")).await.unwrap(), Some(member("m1")));
    assert_eq!(records.member(&id("m2")).await.unwrap(), None);
}

async fn token_admits_machines_until_it_expires_or_is_withdrawn(server: Server) {
    let records = server.registry().await.hidden_identity_records();
    records.add_token("t1", NOW, NOW + HOUR).await.unwrap();
    assert!(join(&records, "t1", "m1").await);
    assert!(join(&records, "t1", "m2").await);
    assert!(!join(&records, "t2", "m3").await);
    let late = records.check_join("t1", NOW + HOUR, &id("m3")).await;
    assert_eq!(late.unwrap(), JoinCheck::ExpiredToken(Duration::ZERO));

    // the token is withdrawn while a machine joins
    let check = records.check_join("t1", NOW, &id("m3")).await.unwrap();
    let JoinCheck::Permitted(permit) = check else {
        panic!("{check:?}");
    };
    records.withdraw_tokens().await.unwrap();
    assert!(!add(&records, &permit, "m3", &member("m3")).await);
    assert!(!join(&records, "t1", "m3").await);

    // a new token deletes the expired ones
    records.add_token("t3", NOW, NOW + HOUR).await.unwrap();
    let later = NOW + HOUR;
    records.add_token("t4", later, later + HOUR).await.unwrap();
    assert!(!join(&records, "t3", "m3").await);
    assert!(join(&records, "t4", "m3").await);
}

async fn machine_that_is_a_member_cannot_join(server: Server) {
    let records = server.registry().await.hidden_identity_records();
    records.add_token("t", NOW, NOW + HOUR).await.unwrap();
    let check = records.check_join("t", NOW, &id("m1")).await.unwrap();
    let JoinCheck::Permitted(permit) = check else {
        panic!("{check:?}");
    };
    for _ in 0..2 {
        // the client repeats a request whose answer was lost
        assert!(add(&records, &permit, "m1", &member("m1")).await);
    }
    let other = member("m1, installed again");
    assert!(
        !records
            .add_member(&permit, &id("m1"), &other)
            .await
            .unwrap()
    );
    let check = records.check_join("t", NOW, &id("m1")).await.unwrap();
    assert_eq!(check, JoinCheck::AlreadyMember(Box::new(member("m1"))));

    assert!(records.remove_member(&id("m1")).await.unwrap());
    assert!(!records.remove_member(&id("m1")).await.unwrap());
    assert!(join(&records, "t", "m1").await);
}

async fn access_list_follows_members_and_users(server: Server) {
    let records = server.registry().await.hidden_identity_records();
    let mut watch = records.watch_access_list();
    let list = soon("the empty list", watch.changed()).await;
    assert!(list.members.is_empty() && list.users.is_empty());

    create(&records, "a", "m1").await;
    let list = soon("the first member", watch.changed()).await;
    assert_eq!(list.members[&id("m1")], member("m1"));

    let alice = UserRecord {
        fingerprint: "fingerprint of alice".to_owned(),
        role: Role::Viewer,
        expires: None,
        ca_generation: 0,
        previous_fingerprint: None,
        sign_ins: Vec::new(),
        limit: None,
        unknown_fields: model::UnknownFields::default(),
    };
    records.put_user("alice", &alice).await.unwrap();
    let list = soon("the user", watch.changed()).await;
    assert_eq!(list.users["alice"], alice);

    let (address, port) = ("10.0.0.7", 7444);
    for (fingerprint, is_changed) in [("another", false), ("fingerprint of m1", true)] {
        let changed = records
            .change_address(&id("m1"), fingerprint, address, port, "web-3")
            .await;
        assert_eq!(changed.unwrap(), is_changed);
    }
    let list = soon("the new address", watch.changed()).await;
    let member = &list.members[&id("m1")];
    assert_eq!(
        (member.address.as_str(), member.hostname.as_str()),
        (address, "web-3")
    );

    assert!(records.remove_user("alice").await.unwrap());
    let list = soon("the removal", watch.changed()).await;
    assert!(list.users.is_empty());
    assert_eq!(list.members.len(), 1);
}

/// In an external etcd the identity records are next to the others.
async fn other_records_are_not_affected(server: Server) {
    let registry = server.registry().await;
    let records = registry.identity_records();
    create(&records, "a", "m1").await;
    let mut client = server.client().await;
    let found = client.get("/fleet/cluster/ca", None).await.unwrap();
    assert_eq!(found.count(), 1);
    let mirror = soon("the mirror", registry.mirror()).await;
    assert!(mirror.cluster().machines.is_empty());
}
