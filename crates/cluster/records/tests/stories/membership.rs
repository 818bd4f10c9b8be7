//! Joining the cluster, keeping the membership, and leaving.

use std::time::{Duration, Instant};

use model::Protocols;
use records::{JoinError, LeaseExpired, MemberError, Precondition, RecordKind};

use crate::etcd_process::Etcd;
use crate::fixtures::{TTL, file, id, join, lead, machine, running, soon, unit, write};
use crate::mirror::until;
use crate::server::Server;

/// A lease time that tests wait for. After a renewal that is two seconds late, more than a third of
/// it remains, so that no other machine takes the registration over.
const SHORT_TTL: Duration = Duration::from_secs(8);

on_both!(
    leaving_machine_announces_its_absence,
    registration_is_visible_to_all,
    renewals_continue_after_the_registration_is_rewritten,
    leaving_deletes_all_records_at_once,
    expired_lease_deletes_all_records_at_once,
    restarted_process_adopts_the_lease,
    changed_ttl_needs_a_new_lease,
    rebooted_machine_joins_before_its_old_lease_expires,
    cloned_machine_id_is_refused,
    machine_without_a_common_protocol_is_refused,
    machines_that_were_upgraded_while_off_join_by_themselves,
    only_one_of_two_machines_with_the_same_id_joins,
    former_member_writes_nothing,
    expired_lease_ends_the_renewals,
    renewals_keep_the_registration,
    registration_without_a_lease_is_replaced,
);

async fn registration_is_visible_to_all(server: Server) {
    let member = join(&server.registry().await, "m1").await;
    let cluster = server
        .registry()
        .await
        .snapshot(&[RecordKind::Machines])
        .await
        .unwrap();
    assert_eq!(cluster.machines["m1"], member.machine);
    assert_eq!(member.machine.generation, member.generation);
    assert!(member.inherited_states.is_empty());
}

async fn leaving_deletes_all_records_at_once(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    let hash = file("a").hash();
    member
        .publish(&[(unit("a.service"), Some(running(hash)))])
        .await
        .unwrap();
    lead(&member).await;
    let mut mirror = registry.mirror().await;

    member.leave().await.unwrap();
    until(&mut mirror, "the leave", |cluster| {
        cluster.machines.is_empty()
    })
    .await;
    let cluster = mirror.cluster();
    assert!(cluster.unit_states.is_empty() && cluster.leader.is_none());
    member.leave().await.expect("leaving twice succeeds");
}

async fn expired_lease_deletes_all_records_at_once(server: Server) {
    let registry = server.registry().await;
    let member = registry
        .join(&machine("m1", "boot-1"), SHORT_TTL)
        .await
        .unwrap();
    let hash = file("a").hash();
    member
        .publish(&[(unit("a.service"), Some(running(hash)))])
        .await
        .unwrap();
    lead(&member).await;
    let mut mirror = registry.mirror().await;

    soon("the end of the lease", mirror.changed()).await;
    let cluster = mirror.cluster();
    assert!(
        cluster.machines.is_empty() && cluster.unit_states.is_empty() && cluster.leader.is_none()
    );
}

async fn restarted_process_adopts_the_lease(server: Server) {
    let registry = server.registry().await;
    let first = join(&registry, "m1").await;
    let hash = file("a").hash();
    first
        .publish(&[(unit("a.service"), Some(running(hash)))])
        .await
        .unwrap();
    let leadership = lead(&first).await;

    let mut readdressed = machine("m1", "boot-1");
    readdressed.address = "elsewhere.example".to_owned();
    let second = server
        .registry()
        .await
        .join(&readdressed, TTL)
        .await
        .unwrap();
    assert_eq!(
        (second.lease, second.generation),
        (first.lease, first.generation)
    );
    assert_eq!(
        second.inherited_states.into_iter().collect::<Vec<_>>(),
        [unit("a.service")]
    );

    let resumed = lead(&first).await;
    assert_eq!(
        resumed.revision, leadership.revision,
        "the leadership continues"
    );
    let cluster = registry
        .snapshot(&[RecordKind::Machines, RecordKind::States])
        .await
        .unwrap();
    assert_eq!(cluster.machines["m1"].address, "elsewhere.example");
    assert!(cluster.unit_states.contains_key("a.service"));
}

async fn changed_ttl_needs_a_new_lease(server: Server) {
    let registry = server.registry().await;
    let first = join(&registry, "m1").await;
    let states = [(unit("a.service"), Some(running(file("a").hash())))];
    first.publish(&states).await.unwrap();
    let second = registry
        .join(&machine("m1", "boot-1"), TTL * 2)
        .await
        .unwrap();
    assert_ne!(second.lease, first.lease);
    assert_eq!((second.ttl, second.generation), (TTL * 2, first.generation));

    let cluster = registry
        .snapshot(&[RecordKind::Machines, RecordKind::States])
        .await
        .unwrap();
    assert_eq!(cluster.machines.len(), 1);
    assert!(
        cluster.unit_states.is_empty(),
        "they were deleted with the old lease"
    );
    assert!(second.inherited_states.is_empty());
}

async fn rebooted_machine_joins_before_its_old_lease_expires(server: Server) {
    let registry = server.registry().await;
    let ttl = TTL;
    let before = registry.join(&machine("m1", "boot-1"), ttl).await.unwrap();
    before
        .publish(&[(unit("a.service"), Some(running(file("a").hash())))])
        .await
        .unwrap();

    let (rebooted, start) = (machine("m1", "boot-2"), Instant::now());
    let after = soon("the machine to come back", registry.join(&rebooted, ttl))
        .await
        .unwrap();
    assert!(
        start.elapsed() < ttl,
        "before the lease ended: {:?}",
        start.elapsed()
    );
    assert_eq!(
        after.generation, before.generation,
        "the schedule stays valid"
    );
    assert_ne!(after.lease, before.lease);

    let cluster = registry
        .snapshot(&[RecordKind::Machines, RecordKind::States])
        .await
        .unwrap();
    assert!(
        cluster.unit_states.is_empty(),
        "states of the former boot are deleted"
    );
    assert_eq!(cluster.machines["m1"].boot_id, "boot-2");
}

fn machine_of_1_0(name: &str) -> model::Machine {
    model::Machine {
        protocols: Protocols::FIRST,
        ..machine(name, "old boot")
    }
}

async fn machine_without_a_common_protocol_is_refused(server: Server) {
    let registry = server.registry().await;
    let old = registry.join(&machine_of_1_0("m1"), SHORT_TTL).await;
    let old = old.unwrap();
    let new = machine("m2", "boot");
    let refusal = tokio::select! {
        joined = registry.join(&new, TTL) => joined.unwrap_err().to_string(),
        _ = old.keep_alive() => panic!("the lease has expired"),
    };
    assert!(
        refusal.starts_with("machine m1 (m1.example) has release 1.0.0, and Flotilla ")
            && refusal.contains("; upgrade to 1.7.0 first, or stop fleetd on all machines"),
        "{refusal}"
    );

    old.leave().await.unwrap();
    let new = registry.join(&new, SHORT_TTL).await.unwrap();
    let old = machine_of_1_0("m1");
    let refusal = tokio::select! {
        joined = registry.join(&old, TTL) => joined.unwrap_err().to_string(),
        _ = new.keep_alive() => panic!("the lease has expired"),
    };
    assert!(refusal.ends_with(": upgrade this machine"), "{refusal}");
}

async fn machines_that_were_upgraded_while_off_join_by_themselves(server: Server) {
    let registry = server.registry().await;
    let names = ["m1", "m2", "m3"];
    for old in names.map(machine_of_1_0) {
        registry.join(&old, SHORT_TTL).await.unwrap();
    }
    let [m1, m2, m3] = names.map(|name| machine(name, "new boot"));
    let join = |machine| registry.join(machine, TTL);
    tokio::try_join!(join(&m1), join(&m2), join(&m3)).unwrap();
}

async fn cloned_machine_id_is_refused(server: Server) {
    let registry = server.registry().await;
    let original = registry
        .join(&machine("m1", "boot-1"), SHORT_TTL)
        .await
        .unwrap();
    let keep_alive = tokio::spawn({
        let original = original.clone();
        async move { original.keep_alive().await }
    });

    let mut clone = machine("m1", "boot-of-the-clone");
    clone.address = "clone.example".to_owned();
    let refusal = server
        .registry()
        .await
        .join(&clone, SHORT_TTL)
        .await
        .unwrap_err();
    let JoinError::Taken { record } = &refusal else {
        panic!("{refusal}")
    };
    assert_eq!(**record, original.machine);
    assert!(
        refusal.to_string().contains("m1.example"),
        "the error names the other machine: {refusal}"
    );

    original
        .publish(&[(unit("a.service"), None)])
        .await
        .expect("the original is still a member");
    keep_alive.abort();
}

async fn only_one_of_two_machines_with_the_same_id_joins(server: Server) {
    let (one, two) = (server.registry().await, server.registry().await);
    let ttl = SHORT_TTL;
    let join = |registry: records::Registry, boot: &'static str| async move {
        let member = registry.join(&machine("m1", boot), ttl).await?;
        let keep_alive = tokio::spawn({
            let member = member.clone();
            async move { member.keep_alive().await }
        });
        Ok::<_, JoinError>((member, keep_alive))
    };
    let (first, second) = tokio::join!(join(one, "boot-1"), join(two, "boot-2"));
    assert!(
        first.is_ok() != second.is_ok(),
        "one of them: {first:?} {second:?}"
    );
}

async fn former_member_writes_nothing(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    member.leave().await.unwrap();
    let states = [(unit("a.service"), Some(running(file("a").hash())))];
    let error = member.publish(&states).await.unwrap_err();
    assert!(
        matches!(&error, MemberError::NotMember(machine) if *machine == id("m1")),
        "{error}"
    );
    assert!(matches!(
        member.campaign().await.unwrap_err(),
        MemberError::NotMember(_)
    ));

    let second = join(&registry, "m1").await;
    second.publish(&states).await.unwrap();
    let deletion = [(unit("a.service"), None)];
    assert!(matches!(
        member.publish(&deletion).await.unwrap_err(),
        MemberError::NotMember(_)
    ));
    let states = registry
        .snapshot(&[RecordKind::States])
        .await
        .unwrap()
        .unit_states;
    assert!(
        states.contains_key("a.service"),
        "the successor's state is unchanged"
    );
}

async fn expired_lease_ends_the_renewals(server: Server) {
    let registry = server.registry().await;
    let member = registry
        .join(&machine("m1", "boot-1"), SHORT_TTL)
        .await
        .unwrap();
    member.leave().await.unwrap();
    assert_eq!(soon("the expiry", member.keep_alive()).await, LeaseExpired);
}

async fn renewals_keep_the_registration(server: Server) {
    let registry = server.registry().await;
    let member = registry
        .join(&machine("m1", "boot-1"), SHORT_TTL)
        .await
        .unwrap();
    let mut mirror = registry.mirror().await;
    tokio::select! {
        lost = member.keep_alive() => panic!("{lost:?}"),
        _ = mirror.changed() => panic!("the record changed: {:?}", mirror.cluster().machines),
        // nothing may happen during this time
        () = tokio::time::sleep(SHORT_TTL * 2) => {}
    }
}

async fn registration_without_a_lease_is_replaced(server: Server) {
    server.put("machine/m1", "written by hand").await;
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    let cluster = registry.snapshot(&[RecordKind::Machines]).await.unwrap();
    assert_eq!(cluster.machines["m1"], member.machine);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_survives_a_restart_of_etcd() {
    let Some(mut etcd) = Etcd::start(&[]).await else {
        return;
    };
    let registry = etcd.registry().await;
    let member = registry
        .join(&machine("m1", "boot-1"), Duration::from_secs(5))
        .await
        .unwrap();
    let keep_alive = tokio::spawn({
        let member = member.clone();
        async move { member.keep_alive().await }
    });
    etcd.kill();
    etcd.restart();
    registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    member
        .publish(&[(unit("a.service"), None)])
        .await
        .expect("it is still a member");
    assert!(!keep_alive.is_finished());
    member.leave().await.unwrap();
    assert_eq!(soon("the expiry", keep_alive).await.unwrap(), LeaseExpired);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_ends_when_etcd_loses_its_data() {
    let Some(mut etcd) = Etcd::start(&[]).await else {
        return;
    };
    let registry = etcd.registry().await;
    let member = registry
        .join(&machine("m1", "boot-1"), SHORT_TTL)
        .await
        .unwrap();
    let keep_alive = tokio::spawn(async move { member.keep_alive().await });
    etcd.kill();
    etcd.restart_empty();
    assert_eq!(soon("the expiry", keep_alive).await.unwrap(), LeaseExpired);
}

async fn renewals_continue_after_the_registration_is_rewritten(server: Server) {
    let registry = server.registry().await;
    let ttl = SHORT_TTL;
    let before = registry.join(&machine("m1", "boot-1"), ttl).await.unwrap();
    let mut renewals = before.renewals();
    let mut without_metadata = machine("m1", "boot-1");
    without_metadata.metadata.clear();
    let mut after = registry.join(&without_metadata, ttl).await.unwrap();
    assert_eq!(after.lease, before.lease);
    after.adopt_renewals(&before);
    let keep_alive = tokio::spawn(async move { after.keep_alive().await });
    renewals.borrow_and_update();
    soon("a renewal", renewals.changed()).await.unwrap();
    keep_alive.abort();
}

async fn leaving_machine_announces_its_absence(server: Server) {
    let registry = server.registry().await;
    let earlier_absence = r#"{"since":5000,"mass_failure":true}"#;
    server.put("lost/m3", earlier_absence).await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let three = join(&registry, "m3").await;
    let noticed_by_leader = r#"{"since":5000,"announced":true}"#;
    server.put("lost/m2", noticed_by_leader).await;
    for machine in [one, two, three] {
        machine.leave().await.unwrap();
    }
    let cluster = registry.mirror().await.cluster().clone();
    assert!(cluster.machines.is_empty());
    assert!(cluster.lost_machines["m1"].announced);
    assert!(cluster.lost_machines["m3"].announced);
    assert_eq!(
        cluster.lost_machines["m2"].since,
        Duration::from_secs(5),
        "the leader's record is unchanged"
    );
}
