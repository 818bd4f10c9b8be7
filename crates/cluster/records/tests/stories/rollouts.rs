//! Rollouts: requests of the API and steps of the leader do not overwrite each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::rollout::{RolloutFailure, RolloutStep, TargetId, TargetUpdate, VersionChange};
use model::{Cluster, Phase, Rollout, Version};
use model::{Progress, UnknownFields};
use records::{Leadership, Mirror, Precondition, RecordKind, Registry};
use unitfile::{Hash, UnitFile, UnitName};

use crate::fixtures::{file, id, join, lead, unit, write};
use crate::server::Server;

on_both!(
    rollout_is_written_with_its_files,
    request_based_on_an_old_rollout_is_refused,
    step_changes_the_rollout_and_its_units_together,
    step_is_refused_if_a_client_has_changed_the_unit,
    steps_of_a_large_rollout_are_stored_as_their_changes,
    malformed_rollout_counts_as_deleted,
);

const SERVICE: &str = "web@.service";
const UNIT: &str = "web@1.service";

fn rollout(number: &str, from: Hash, to: Hash) -> Rollout {
    let target = TargetId {
        unit: unit(UNIT),
        machine: None,
    };
    Rollout {
        id: number.into(),
        author: "alice".into(),
        time: 7,
        parallelism: 2,
        settle_time: Duration::from_secs(10),
        phase: Phase::Requested,
        failure: None,
        order: None,
        turn: 0,
        pause: None,
        is_out_of_service: false,
        targets: BTreeMap::from([(target, TargetUpdate::new(from, to))]),
        revision: 0,
        unknown_fields: UnknownFields::default(),
    }
}

async fn put(registry: &Registry, revision: i64, rollout: &Rollout, new: &UnitFile) -> bool {
    let files = BTreeMap::from([(new.hash(), new)]);
    registry
        .put_rollout(&unit(SERVICE), revision, rollout, &files)
        .await
        .unwrap()
}

async fn stored(registry: &Registry) -> records::StoredRollout {
    let services: BTreeSet<UnitName> = [unit(SERVICE), unit("none.service")].into();
    let mut rollouts = registry.rollouts(services).await.unwrap();
    assert_eq!(rollouts.len(), 1);
    rollouts.remove(SERVICE).unwrap()
}

async fn rollout_is_written_with_its_files(server: Server) {
    let registry = server.registry().await;
    let (old, new) = (file("old"), file("new"));
    let global = TargetId {
        unit: unit(UNIT),
        machine: Some(id("m1")),
    };
    let mut expected = rollout("1", old.hash(), new.hash());
    expected.phase = Phase::Restoring;
    expected.failure = Some(RolloutFailure {
        unit: unit(UNIT),
        machine: Some(id("m1")),
        reason: "crashed".to_owned(),
    });
    let update = TargetUpdate {
        current: new.hash(),
        state: Progress::InProgress,
        ..TargetUpdate::new(old.hash(), new.hash())
    };
    expected.targets.insert(global, update);
    assert!(put(&registry, 0, &expected, &new).await);

    expected.revision = stored(&registry).await.revision;
    let kinds = [RecordKind::Rollouts, RecordKind::Files];
    let cluster = registry.snapshot(&kinds).await.unwrap();
    assert_eq!(cluster.rollouts[SERVICE], expected);
    assert!(cluster.files.contains_key(&new.hash()));
}

async fn request_based_on_an_old_rollout_is_refused(server: Server) {
    let registry = server.registry().await;
    let (old, new) = (file("old"), file("new"));
    let first = rollout("1", old.hash(), new.hash());
    let second = rollout("2", old.hash(), new.hash());
    assert!(put(&registry, 0, &first, &new).await);
    assert!(!put(&registry, 0, &second, &new).await);
    let revision = stored(&registry).await.revision;
    assert!(put(&registry, revision, &second, &new).await);
    assert_eq!(&*stored(&registry).await.rollout.unwrap().id, "2");
}

/// Requests a rollout of an existing unit, and returns its first step.
async fn first_step(registry: &Registry) -> RolloutStep {
    let (old, new) = (file("old"), file("new"));
    let created = write(UNIT, &old, Precondition::Absent);
    registry.put_units(&[created]).await.unwrap();
    let requested = rollout("1", old.hash(), new.hash());
    assert!(put(registry, 0, &requested, &new).await);
    let change = VersionChange::Replace {
        from: old.hash(),
        to: Version {
            hash: new.hash(),
            time: 7,
            author: "alice".into(),
            unknown_fields: UnknownFields::default(),
        },
    };
    RolloutStep {
        service: unit(SERVICE),
        revision: stored(registry).await.revision,
        rollout: Some(Rollout {
            phase: Phase::Running,
            ..requested
        }),
        versions: BTreeMap::from([(unit(UNIT), change)]),
        events: Vec::new(),
    }
}

async fn step_changes_the_rollout_and_its_units_together(server: Server) {
    let registry = server.registry().await;
    let leadership = lead(&join(&registry, "m1").await).await;
    let step = first_step(&registry).await;
    let revision = leadership
        .advance_rollout(&step, &Cluster::default())
        .await
        .unwrap()
        .unwrap();

    let snapshot = registry.unit_snapshot(&[unit(UNIT)]).await.unwrap();
    assert_eq!(snapshot.revisions[UNIT], revision);
    assert_eq!(stored(&registry).await.revision, revision);
    let versions = snapshot.cluster.units[UNIT].versions.clone().unwrap();
    assert_eq!(&*versions.present.author, "alice");
    assert_eq!(versions.earlier[0].hash, file("old").hash());

    let repeated = leadership
        .advance_rollout(&step, &Cluster::default())
        .await
        .unwrap();
    assert_eq!(repeated, None, "the step is outdated");
    let deletion = RolloutStep::deletion(&unit(SERVICE), revision);
    leadership
        .advance_rollout(&deletion, &Cluster::default())
        .await
        .unwrap()
        .unwrap();
    let cluster = registry.snapshot(&[RecordKind::Rollouts]).await.unwrap();
    assert!(cluster.rollouts.is_empty());
}

async fn step_is_refused_if_a_client_has_changed_the_unit(server: Server) {
    let registry = server.registry().await;
    let leadership = lead(&join(&registry, "m1").await).await;
    let step = first_step(&registry).await;
    let other = file("other");
    let replaced = write(UNIT, &other, Precondition::None);
    registry.put_units(&[replaced]).await.unwrap();
    assert_eq!(
        leadership
            .advance_rollout(&step, &Cluster::default())
            .await
            .unwrap(),
        None
    );
    registry.destroy_unit(&unit(UNIT)).await.unwrap();
    assert_eq!(
        leadership
            .advance_rollout(&step, &Cluster::default())
            .await
            .unwrap(),
        None
    );
}

/// Writes a step that changes the rollout of the mirror. All readers must find the result.
async fn advance(
    (registry, leadership): (&Registry, &Leadership),
    mirror: &mut Mirror,
    change: impl FnOnce(&mut Rollout),
) -> RolloutStep {
    let mut expected = mirror.cluster().rollouts[SERVICE].clone();
    change(&mut expected);
    let step = RolloutStep {
        rollout: Some(expected.clone()),
        ..RolloutStep::deletion(&unit(SERVICE), expected.revision)
    };
    let written = leadership.advance_rollout(&step, mirror.cluster()).await;
    expected.revision = written.unwrap().unwrap();
    while mirror.cluster().revision < expected.revision {
        mirror.changed().await;
    }
    let of_next_leader = registry.mirror().await;
    assert_eq!(mirror.cluster().rollouts[SERVICE], expected);
    assert_eq!(of_next_leader.cluster().rollouts[SERVICE], expected);
    let stored = stored(registry).await;
    assert_eq!(stored.revision, expected.revision);
    assert_eq!(stored.rollout, Some(expected));
    step
}

async fn steps_of_a_large_rollout_are_stored_as_their_changes(server: Server) {
    let registry = server.registry().await;
    let (machine, ttl) = (model::Machine::new(id("m1")), Duration::from_secs(600));
    let leadership = lead(&registry.join(&machine, ttl).await.unwrap()).await;
    let (old, new) = (file("old"), file("new"));
    let on = |number: u32| TargetId {
        unit: unit(UNIT),
        machine: Some(id(&format!("m{number}"))),
    };
    let update = TargetUpdate::new(old.hash(), new.hash());
    let requested = |id| Rollout {
        targets: (1..=20).map(|it| (on(it), update.clone())).collect(),
        ..rollout(id, old.hash(), new.hash())
    };
    let finish = |number| {
        move |it: &mut Rollout| it.targets.get_mut(&on(number)).unwrap().state = Progress::Done
    };
    assert!(put(&registry, 0, &requested("1"), &new).await);
    let (writer, mut mirror) = ((&registry, &leadership), registry.mirror().await);
    let before = mirror.cluster().clone();

    let first = advance(writer, &mut mirror, finish(1)).await;
    let replace_machine = |it: &mut Rollout| {
        it.targets.remove(&on(2));
        it.targets.insert(on(21), update.clone());
    };
    advance(writer, &mut mirror, replace_machine).await;
    assert_eq!(first.progress(&before).unwrap().changed.len(), 1);
    let repeated = leadership.advance_rollout(&first, &before).await;
    assert_eq!(repeated.unwrap(), None);
    assert!(!put(&registry, first.revision, &requested("2"), &new).await);

    // the steps of a replaced rollout do not count
    let revision = stored(&registry).await.revision;
    assert!(put(&registry, revision, &requested("2"), &new).await);
    let mut mirror = registry.mirror().await;
    let targets = &mirror.cluster().rollouts[SERVICE].targets;
    assert_eq!(*targets, requested("2").targets);
    advance(writer, &mut mirror, finish(3)).await;
}

async fn malformed_rollout_counts_as_deleted(server: Server) {
    let registry = server.registry().await;
    let (old, new) = (file("old"), file("new"));
    let first = rollout("1", old.hash(), new.hash());
    assert!(put(&registry, 0, &first, &new).await);
    let mut mirror = registry.mirror().await;
    assert_eq!(mirror.cluster().rollouts.len(), 1);
    server.put("rollout/web@.service", r#"{"copies":7}"#).await;
    mirror.changed().await;
    assert!(mirror.cluster().rollouts.is_empty());

    let malformed = stored(&registry).await;
    assert_eq!(malformed.rollout, None);
    assert!(put(&registry, malformed.revision, &first, &new).await);
}
