//! Writing units and metadata, and reading snapshots.

use model::DesiredState;
use records::{MetadataChange, Precondition, RecordKind, UnitWrite, WriteOutcome};

use crate::fixtures::{assign, file, id, join, lead, running, unit, write};
use crate::server::Server;

on_both!(
    unit_and_file_are_written_together,
    only_conflicting_units_are_refused,
    many_units_share_a_file,
    large_files_need_several_transactions,
    unit_is_destroyed_once,
    unit_snapshot_contains_files_and_machines,
    snapshot_contains_the_requested_kinds,
    metadata_is_set_and_unset,
    ping_records_the_contact,
);

async fn unit_and_file_are_written_together(server: Server) {
    let registry = server.registry().await;
    let web = file("web");
    let outcomes = registry
        .put_units(&[write("a.service", &web, Precondition::Absent)])
        .await
        .unwrap();

    let snapshot = registry.unit_snapshot(&[unit("a.service")]).await.unwrap();
    assert_eq!(
        outcomes,
        [WriteOutcome::Written(snapshot.revisions["a.service"])]
    );
    assert_eq!(
        snapshot.cluster.units["a.service"].desired,
        DesiredState::Launched
    );
    assert_eq!(
        *registry.files(&[web.hash()]).await.unwrap()[&web.hash()],
        web
    );
}

async fn only_conflicting_units_are_refused(server: Server) {
    let registry = server.registry().await;
    let (old, new) = (file("old"), file("new"));
    let initial = [
        write("a.service", &old, Precondition::Absent),
        write("b.service", &old, Precondition::Absent),
    ];
    registry.put_units(&initial).await.unwrap();
    let revisions = registry
        .unit_snapshot(&[unit("a.service"), unit("b.service")])
        .await
        .unwrap()
        .revisions;
    registry
        .put_units(&[write("b.service", &file("other"), Precondition::None)])
        .await
        .unwrap();

    let writes = [
        write(
            "a.service",
            &new,
            Precondition::Revision(revisions["a.service"]),
        ),
        write(
            "b.service",
            &new,
            Precondition::Revision(revisions["b.service"]),
        ),
        write("a2.service", &new, Precondition::Absent),
        write("b.service", &new, Precondition::Absent),
    ];
    let outcomes = registry.put_units(&writes).await.unwrap();
    let conflicts: Vec<bool> = outcomes
        .iter()
        .map(|outcome| *outcome == WriteOutcome::Conflict)
        .collect();
    assert_eq!(conflicts, [false, true, false, true]);

    let units = registry.snapshot(&[RecordKind::Units]).await.unwrap().units;
    assert_eq!(units["a.service"].hash, new.hash());
    assert_eq!(units["b.service"].hash, file("other").hash());
}

async fn many_units_share_a_file(server: Server) {
    let registry = server.registry().await;
    let web = file("web");
    let writes: Vec<UnitWrite<'_>> = (0..300)
        .map(|n| write(&format!("web@{n}.service"), &web, Precondition::Absent))
        .collect();
    let outcomes = registry.put_units(&writes).await.unwrap();
    assert!(
        outcomes
            .iter()
            .all(|outcome| matches!(outcome, WriteOutcome::Written(_)))
    );

    let names: Vec<_> = writes.iter().map(|write| write.name.clone()).collect();
    let snapshot = registry.unit_snapshot(&names).await.unwrap();
    assert_eq!(snapshot.cluster.units.len(), 300);
    assert_eq!(snapshot.revisions.len(), 300);
    assert_eq!(snapshot.cluster.files.len(), 1);
}

async fn large_files_need_several_transactions(server: Server) {
    let registry = server.registry().await;
    let line = "x".repeat(1000);
    let large = |n: usize| {
        let lines = format!("X-N{n}={line}\n").repeat(400);
        unitfile::UnitFile::parse(format!("[Service]\n{lines}").as_bytes()).unwrap()
    };
    let files: Vec<_> = (0..6).map(large).collect();
    let writes: Vec<UnitWrite<'_>> = files
        .iter()
        .enumerate()
        .map(|(n, file)| write(&format!("{n}.service"), file, Precondition::Absent))
        .collect();
    let outcomes = registry.put_units(&writes).await.unwrap();
    assert!(
        outcomes
            .iter()
            .all(|outcome| matches!(outcome, WriteOutcome::Written(_)))
    );
    assert_eq!(
        registry
            .snapshot(&[RecordKind::Files])
            .await
            .unwrap()
            .files
            .len(),
        6
    );
}

async fn unit_is_destroyed_once(server: Server) {
    let registry = server.registry().await;
    registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    assert!(registry.destroy_unit(&unit("a.service")).await.unwrap());
    assert!(!registry.destroy_unit(&unit("a.service")).await.unwrap());
}

async fn unit_snapshot_contains_files_and_machines(server: Server) {
    let registry = server.registry().await;
    let web = file("web");
    let units = [
        write("a.service", &web, Precondition::Absent),
        write("b.service", &web, Precondition::Absent),
    ];
    registry.put_units(&units).await.unwrap();
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    join(&registry, "m3").await;
    let mut leader = lead(&one).await;
    leader
        .commit(&[assign("a.service", "m1", web.hash())])
        .await
        .unwrap();
    two.publish(&[(unit("a.service"), Some(running(web.hash())))])
        .await
        .unwrap();

    let cluster = registry
        .unit_snapshot(&[unit("a.service")])
        .await
        .unwrap()
        .cluster;
    assert_eq!(cluster.units.len(), 1);
    assert!(cluster.units["a.service"].requirements.is_some());
    assert_eq!(cluster.targets["a.service"], id("m1"));
    assert_eq!(cluster.unit_states["a.service"]["m2"], running(web.hash()));
    assert_eq!(
        cluster.machines.keys().collect::<Vec<_>>(),
        [&id("m1"), &id("m2")]
    );
}

async fn snapshot_contains_the_requested_kinds(server: Server) {
    let registry = server.registry().await;
    registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    let member = join(&registry, "m1").await;
    lead(&member).await;

    let cluster = registry
        .snapshot(&[RecordKind::Machines, RecordKind::Leader])
        .await
        .unwrap();
    assert_eq!(cluster.machines["m1"], member.machine);
    assert_eq!(cluster.leader, Some(id("m1")));
    assert!(cluster.units.is_empty(), "units were not requested");
    assert!(cluster.revision >= member.generation);
}

async fn metadata_is_set_and_unset(server: Server) {
    let registry = server.registry().await;
    let change = |key: &str, value: Option<&str>| MetadataChange {
        machine: id("m1"),
        key: key.to_owned(),
        value: value.map(str::to_owned),
    };
    let set = [
        change("region", Some("eu")),
        change("disk", Some("")),
        change("region", Some("us")),
    ];
    registry.change_metadata(&set).await.unwrap();
    let cluster = registry.snapshot(&[RecordKind::Metadata]).await.unwrap();
    let expected = model::SharedMap::from_iter([
        ("disk".to_owned(), String::new()),
        ("region".to_owned(), "us".to_owned()),
    ]);
    assert_eq!(cluster.metadata_overrides["m1"], expected);

    registry
        .change_metadata(&[change("disk", None), change("region", None)])
        .await
        .unwrap();
    assert!(
        registry
            .snapshot(&[RecordKind::Metadata])
            .await
            .unwrap()
            .metadata_overrides
            .is_empty()
    );
}

async fn ping_records_the_contact(server: Server) {
    let registry = server.registry().await;
    registry.ping().await.unwrap();
    assert!(registry.last_contact().is_some());
}
