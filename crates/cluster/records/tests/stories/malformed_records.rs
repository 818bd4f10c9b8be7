//! Malformed records, such as operators or other programs may write.

use model::{DesiredState, UnitRecord};
use records::{MemberError, Precondition, RecordKind};

use crate::fixtures::{file, join, lead, running, unit, write};
use crate::mirror::until;
use crate::server::Server;

on_both!(
    malformed_records_are_ignored,
    malformed_record_keeps_its_last_value,
    malformed_record_of_the_leader_counts_as_deleted,
    malformed_unit_falls_back_to_its_assignment,
    malformed_assignment_is_ignored,
    leader_record_without_a_lease_is_deleted,
    overwritten_leader_record_causes_an_election,
    member_notices_an_overwritten_registration,
    unit_state_without_a_start_job_is_valid,
    member_knows_which_of_its_states_exist,
    unknown_fields_are_ignored,
    unknown_fields_survive_a_change_of_the_unit,
);

async fn malformed_records_are_ignored(server: Server) {
    let registry = server.registry().await;
    let good = file("good");
    registry
        .put_units(&[write("good.service", &good, Precondition::Absent)])
        .await
        .unwrap();
    let hash = good.hash();
    for (key, value) in [
        ("unit/no-json.service", "launched"),
        ("unit/no-hash.service", r#"{"desired":"launched"}"#),
        (
            "unit/bad-state.service",
            &format!(r#"{{"hash":"{hash}","desired":"running"}}"#),
        ),
        ("unit/no-name", "{}"),
        (
            "file/0000000000000000000000000000000000000000",
            r#"{"text":"[Unit]\n"}"#,
        ),
        ("file/short", r#"{"text":"[Unit]\n"}"#),
        ("machine/m/1", "{}"),
        ("machine/m2", "[]"),
        (
            "schedule/m1/a.service",
            &format!(r#"{{"hash":"{hash}","desired":"inactive"}}"#),
        ),
        ("target/a.service", r#"{"machine":"a b"}"#),
        ("state/a.service/m1", "{}"),
        ("leader", "\"m1\""),
        ("from-the-future", "{}"),
    ] {
        server.put(key, value).await;
    }
    for cluster in [
        registry.mirror().await.cluster(),
        &everything(&registry).await,
    ] {
        assert_eq!(
            cluster.units.keys().collect::<Vec<_>>(),
            [&unit("good.service")]
        );
        assert_eq!(cluster.files.keys().collect::<Vec<_>>(), [&hash]);
        assert!(
            cluster.machines.is_empty()
                && cluster.schedule.is_empty()
                && cluster.targets.is_empty()
        );
        assert!(cluster.unit_states.is_empty() && cluster.leader.is_none());
    }
}

async fn everything(registry: &records::Registry) -> model::Cluster {
    use RecordKind::{Files, Leader, Machines, Metadata, Schedule, States, Targets, Units};
    let all = [
        Files, Leader, Machines, Metadata, Schedule, States, Targets, Units,
    ];
    registry.snapshot(&all).await.unwrap()
}

async fn malformed_record_keeps_its_last_value(server: Server) {
    let registry = server.registry().await;
    registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    let member = join(&registry, "m1").await;
    let mut mirror = registry.mirror().await;
    let before = mirror.cluster().clone();
    server.put("unit/a.service", "!").await;
    server.put(&format!("file/{}", file("a").hash()), "!").await;
    server.put("machine/m1", "!").await;
    server.put("unit/last.service", &launched("b")).await;
    until(&mut mirror, "the last record", |cluster| {
        cluster.units.len() == 2
    })
    .await;
    let cluster = mirror.cluster();
    assert_eq!(cluster.units["a.service"], before.units["a.service"]);
    assert_eq!(cluster.files, before.files);
    assert_eq!(cluster.machines, before.machines);
    assert_eq!(mirror.leases()["m1"], member.lease);

    server.put("unit/a.service", &launched("c")).await;
    until(&mut mirror, "the repaired record", |cluster| {
        cluster.units["a.service"].hash == file("c").hash()
    })
    .await;
}

fn launched(text: &str) -> String {
    format!(r#"{{"hash":"{}","desired":"launched"}}"#, file(text).hash())
}

async fn malformed_record_of_the_leader_counts_as_deleted(server: Server) {
    server.put("target/a.service", r#"{"machine":"m1"}"#).await;
    let registry = server.registry().await;
    let mut mirror = registry.mirror().await;
    assert_eq!(mirror.cluster().targets.len(), 1);
    server.put("target/a.service", "!").await;
    until(&mut mirror, "the target to be missing", |cluster| {
        cluster.targets.is_empty()
    })
    .await;
}

async fn malformed_unit_falls_back_to_its_assignment(server: Server) {
    server.put("unit/a.service", "!").await;
    server.put("unit/b.service", "!").await;
    server.put("schedule/m1/a.service", &launched("a")).await;
    let mirror = server.registry().await.mirror().await;
    let units = &mirror.cluster().units;
    assert_eq!(units.keys().collect::<Vec<_>>(), [&unit("a.service")]);
    assert_eq!(units["a.service"].hash, file("a").hash());
}

async fn malformed_assignment_is_ignored(server: Server) {
    let (assignment, registry) = ("schedule/m1/a.service", server.registry().await);
    server.put("schedule/m1/b.service", "!").await;
    server.put(assignment, &launched("a")).await;
    let id = model::MachineId::parse("m1").unwrap();
    let mut schedule = registry.watch_schedule(&id).await;
    assert_eq!(schedule.assignments.len(), 1);

    server.put(assignment, "!").await;
    schedule.changed().await;
    assert!(schedule.assignments.is_empty() && schedule.removals.is_empty());

    server.put(assignment, &launched("c")).await;
    schedule.changed().await;
    assert_eq!(schedule.assignments["a.service"].hash, file("c").hash());
}

async fn leader_record_without_a_lease_is_deleted(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    server.put("leader", "!").await;
    assert!(member.campaign().await.unwrap().is_none());
    member.leadership_vacant().await;
    assert!(member.campaign().await.unwrap().is_some());
}

async fn overwritten_leader_record_causes_an_election(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    let before = lead(&member).await;
    server.put_on("leader", "!", member.lease).await;
    assert!(member.campaign().await.unwrap().is_none());
    member.leadership_vacant().await;
    let after = lead(&member).await;
    assert!(after.revision > before.revision);
    assert_eq!(everything(&registry).await.leader, Some(member.machine.id));
}

async fn member_notices_an_overwritten_registration(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    tokio::join!(
        member.registration_overwritten(),
        server.put("machine/m1", "!")
    );
    let rejoined = join(&registry, "m1").await;
    assert_eq!(rejoined.generation, member.generation);
}

async fn unit_state_without_a_start_job_is_valid(server: Server) {
    let registry = server.registry().await;
    let hash = file("a").hash();
    let starting = model::UnitState {
        active: "inactive".to_owned(),
        starting: true,
        ..running(hash)
    };
    let member = join(&registry, "m1").await;
    let rows = [(unit("a.service"), Some(starting.clone()))];
    member.publish(&rows).await.unwrap();
    let without_start_job =
        format!(r#"{{"load":"loaded","active":"inactive","sub":"dead","hash":"{hash}"}}"#);
    server.put("state/b.service/m1", &without_start_job).await;
    let states = everything(&registry).await.unit_states;
    assert_eq!(states["a.service"]["m1"], starting);
    assert!(!states["b.service"]["m1"].starting);
}

async fn member_knows_which_of_its_states_exist(server: Server) {
    let registry = server.registry().await;
    let (member, other) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let row = |name: &str| (unit(name), Some(running(file("a").hash())));
    let rows = ["a.service", "b.service", "c.service"].map(row);
    member.publish(&rows).await.unwrap();
    other.publish(&[row("d.service")]).await.unwrap();
    let published = member.published_units().await.unwrap();
    assert!(published.iter().eq(rows.iter().map(|(name, _)| name)));

    server.delete("state/a.service/m1").await;
    server.put("state/b.service/m1", "!").await;
    let published = member.published_units().await.unwrap();
    assert!(published.iter().eq([&unit("c.service")]));
    member.publish(&rows).await.unwrap();
    assert_eq!(member.published_units().await.unwrap().len(), 3);

    member.leave().await.unwrap();
    let refused = member.published_units().await;
    assert!(matches!(refused, Err(MemberError::NotMember(_))));
}

async fn unknown_fields_are_ignored(server: Server) {
    server
        .put("target/a.service", r#"{"machine":"m1","since":3}"#)
        .await;
    let cluster = server
        .registry()
        .await
        .snapshot(&[RecordKind::Targets])
        .await
        .unwrap();
    assert_eq!(cluster.targets.len(), 1);
}

async fn unknown_fields_survive_a_change_of_the_unit(server: Server) {
    let registry = server.registry().await;
    let (old, new) = (file("old"), file("new"));
    let (name, hash) = (unit("a.service"), old.hash());
    registry
        .put_units(&[write("a.service", &old, Precondition::Absent)])
        .await
        .unwrap();
    let later = format!(
        r#"{{"hash":"{hash}","desired":"launched","time":1,"author":"a","color":{{"r":1}},"history":[{{"hash":"{hash}","note":"x"}}]}}"#
    );
    server.put("unit/a.service", &later).await;
    let snapshot = registry.unit_snapshot(&[name]).await.unwrap();
    let revision = snapshot.revisions["a.service"];
    let mut change = write("a.service", &new, Precondition::Revision(revision));
    change.record = UnitRecord {
        desired: DesiredState::Loaded,
        ..UnitRecord::from(&snapshot.cluster.units["a.service"])
    };
    registry.put_units(&[change]).await.unwrap();
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    let stored = server.get("unit/a.service").await;
    assert_eq!(parse(&stored), parse(&later.replace("launched", "loaded")));
}
