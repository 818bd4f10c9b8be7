//! Writing the schedule as the leader.

use model::Change;
use model::EvictionReason;
use records::{Precondition, RecordKind};

use crate::fixtures::{assign, file, id, join, launched, lead, unit, write};
use crate::server::Server;

on_both!(
    large_commit_writes_all_changes,
    move_replaces_the_assignment,
    removal_order_stays_until_the_machine_confirms_it,
    deleting_a_schedule_header_keeps_the_assignments,
    commit_may_change_a_unit_repeatedly,
    rewritten_unit_file_is_not_deleted,
    empty_commit_writes_nothing,
    delayed_repetition_of_a_commit_fails,
);

async fn large_commit_writes_all_changes(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("a").hash();
    let mut changes: Vec<Change> = (0..1_000)
        .map(|n| assign(&format!("u{n}.service"), &format!("m{}", n % 7), hash))
        .collect();
    changes.push(Change::ConfirmSchedule {
        machine: id("m3"),
        generation: 11,
    });
    let summary = leader.commit(&changes).await.unwrap();

    let cluster = registry
        .snapshot(&[RecordKind::Targets, RecordKind::Schedule])
        .await
        .unwrap();
    assert_eq!(cluster.targets.len(), 1_000);
    for (unit, machine) in &cluster.targets {
        assert_eq!(cluster.schedule[machine][unit], launched(hash));
    }
    assert_eq!(
        cluster
            .schedule
            .values()
            .map(|rows| rows.len())
            .sum::<usize>(),
        1_000
    );
    assert_eq!(cluster.scheduled_generations["m3"], 11);
    assert_eq!(cluster.revision, summary.revision);
}

async fn move_replaces_the_assignment(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("a").hash();
    leader
        .commit(&[assign("a.service", "m1", hash)])
        .await
        .unwrap();
    let move_unit = Change::Move {
        unit: unit("a.service"),
        from: id("m1"),
        to: id("m2"),
        assignment: launched(hash),
        reason: EvictionReason::MachineLost,
        order_removal: true,
    };
    leader.commit(&[move_unit]).await.unwrap();

    let cluster = registry
        .snapshot(&[RecordKind::Targets, RecordKind::Schedule])
        .await
        .unwrap();
    assert_eq!(cluster.targets["a.service"], id("m2"));
    assert_eq!(cluster.schedule.keys().collect::<Vec<_>>(), [&id("m2")]);
    assert!(cluster.is_removal_ordered(&id("m1"), &unit("a.service")));
}

async fn removal_order_stays_until_the_machine_confirms_it(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    let mut leader = lead(&member).await;
    let hash = file("a").hash();
    let order_removal = |name| Change::Unassign {
        unit: unit(name),
        machine: id("m1"),
        reason: EvictionReason::NotDesired,
        clear_target: true,
        order_removal: true,
    };
    leader
        .commit(&[order_removal("a.service"), order_removal("b.service")])
        .await
        .unwrap();
    let orders = registry.watch_schedule(&id("m1")).await.removals;
    assert_eq!(orders.len(), 2);
    // assigned again before the machine confirms the removal
    leader
        .commit(&[assign("a.service", "m1", hash)])
        .await
        .unwrap();
    member.confirm_removals(&orders).await.unwrap();
    let schedule = registry.watch_schedule(&id("m1")).await;
    assert!(schedule.removals.is_empty());
    assert_eq!(schedule.assignments["a.service"], launched(hash));
}

async fn deleting_a_schedule_header_keeps_the_assignments(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("a").hash();
    let global = Change::Assign {
        unit: unit("g.service"),
        machine: id("m1"),
        assignment: launched(hash),
        global: true,
    };
    let confirm = |machine| Change::ConfirmSchedule {
        machine,
        generation: 1,
    };
    leader
        .commit(&[
            global,
            assign("a.service", "m10", hash),
            confirm(id("m1")),
            confirm(id("m10")),
        ])
        .await
        .unwrap();
    leader
        .commit(&[Change::DeleteSchedule { machine: id("m1") }])
        .await
        .unwrap();

    let cluster = registry.snapshot(&[RecordKind::Schedule]).await.unwrap();
    assert_eq!(cluster.schedule.len(), 2);
    assert_eq!(
        cluster.scheduled_generations.keys().collect::<Vec<_>>(),
        [&id("m10")]
    );
}

async fn commit_may_change_a_unit_repeatedly(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let hash = file("a").hash();
    let unassign = Change::Unassign {
        unit: unit("a.service"),
        machine: id("m1"),
        reason: EvictionReason::NotDesired,
        clear_target: true,
        order_removal: true,
    };
    let changes = [
        assign("a.service", "m1", hash),
        unassign,
        assign("a.service", "m2", hash),
        Change::DeleteAssignment {
            unit: unit("a.service"),
            machine: id("m2"),
        },
        assign("b.service", "m2", hash),
    ];
    leader.commit(&changes).await.unwrap();

    let cluster = registry
        .snapshot(&[RecordKind::Schedule, RecordKind::Targets])
        .await
        .unwrap();
    assert_eq!(
        cluster.schedule["m2"].keys().collect::<Vec<_>>(),
        [&unit("b.service")]
    );
    assert_eq!(cluster.schedule.len(), 1);
    assert_eq!(cluster.targets.len(), 2);
}

async fn rewritten_unit_file_is_not_deleted(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let (used, unused) = (file("used"), file("unused"));
    let units = [
        write("a.service", &used, Precondition::Absent),
        write("b.service", &unused, Precondition::Absent),
    ];
    registry.put_units(&units).await.unwrap();
    registry.destroy_unit(&unit("a.service")).await.unwrap();
    registry.destroy_unit(&unit("b.service")).await.unwrap();
    let files = registry.snapshot(&[RecordKind::Files]).await.unwrap().files;
    registry
        .put_units(&[write("a.service", &used, Precondition::Absent)])
        .await
        .unwrap();

    let delete = |hash| Change::DeleteFile {
        hash,
        revision: files[&hash].revision,
    };
    let summary = leader
        .commit(&[delete(used.hash()), delete(unused.hash())])
        .await
        .unwrap();
    assert_eq!(summary.deleted_files, 1);
    let remaining = registry.snapshot(&[RecordKind::Files]).await.unwrap().files;
    assert_eq!(remaining.keys().collect::<Vec<_>>(), [&used.hash()]);
}

async fn empty_commit_writes_nothing(server: Server) {
    let registry = server.registry().await;
    let mut leader = lead(&join(&registry, "m1").await).await;
    let before = registry.snapshot(&[]).await.unwrap().revision;
    assert_eq!(leader.commit(&[]).await.unwrap().revision, 0);
    assert_eq!(registry.snapshot(&[]).await.unwrap().revision, before);
}

async fn delayed_repetition_of_a_commit_fails(server: Server) {
    let registry = server.registry().await;
    let member = join(&registry, "m1").await;
    // the same leadership twice: commits of the first one arrive late
    let (mut delayed, mut leader) = (lead(&member).await, lead(&member).await);
    let hash = file("a").hash();
    leader
        .commit(&[assign("a.service", "m2", hash)])
        .await
        .unwrap();
    assert!(
        delayed
            .commit(&[assign("b.service", "m1", hash)])
            .await
            .is_err()
    );
    let cluster = registry.snapshot(&[RecordKind::Targets]).await.unwrap();
    assert_eq!(cluster.targets.len(), 1);
}
