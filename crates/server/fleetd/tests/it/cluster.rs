//! Clusters of several daemons: joining, restarting, leaving and losing machines.

use std::time::Duration;

use fleetd::daemon::Shutdown;
use tokio::time::Instant;

use crate::test_cluster::{TTL, TestCluster, TestMachine, is_active};

#[tokio::test(start_paused = true)]
async fn unit_submitted_to_any_machine_runs_on_one_machine() {
    let mut cluster = TestCluster::new().await;
    let (a, b) = (
        cluster.add_machine("aaa").await,
        cluster.add_machine("bbb").await,
    );
    b.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    assert!(a.runs("web.service") && !b.runs("web.service"));
    let unit = b.get("/fleet/v1/units/web.service").await.body;
    assert!(
        unit.contains(r#""currentState":"launched","desiredState":"launched","machineID":"aaa""#),
        "{unit}"
    );
}

#[tokio::test(start_paused = true)]
async fn units_of_a_lost_machine_move_when_its_lease_expires() {
    let mut cluster = TestCluster::new().await;
    let (mut a, mut b) = (
        cluster.add_machine("aaa").await,
        cluster.add_machine("bbb").await,
    );
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    let (home, other) = if cluster.records().targets["web.service"] == a.id {
        (&mut a, &b.id)
    } else {
        (&mut b, &a.id)
    };
    // nothing renews the lease any more, as after a power failure
    home.stop(Shutdown::KeepUnits).await;
    let elapsed = cluster.wait_until_active("web.service", other).await;
    assert!(elapsed <= TTL + Duration::from_secs(2), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn stopping_fleetd_hands_units_over_at_once() {
    let mut cluster = TestCluster::new().await;
    let (mut a, b) = (
        cluster.add_machine("aaa").await,
        cluster.add_machine("bbb").await,
    );
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    let started = Instant::now();
    a.stop(Shutdown::HandOver).await;
    assert!(
        !a.runs("web.service"),
        "still running after the machine has left"
    );
    cluster.wait_until_active("web.service", &b.id).await;
    let elapsed = started.elapsed();
    assert!(elapsed < Duration::from_secs(2), "{elapsed:?}");
    assert!(!cluster.records().machines.contains_key(&a.id));
}

#[tokio::test(start_paused = true)]
async fn restarting_fleetd_touches_no_unit() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    let _b = cluster.add_machine("bbb").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    let before = cluster.records().machines[&a.id].clone();

    a.systemd.clear_calls();
    a.stop(Shutdown::KeepUnits).await;
    assert!(a.runs("web.service"));
    a.start(&cluster.store).await;
    a.daemon.as_ref().unwrap().joined().await;
    a.launch("next.service", "MachineID=aaa").await;
    cluster.wait_until_active("next.service", &a.id).await;
    assert_eq!(cluster.records().machines[&a.id], before);
    let calls = a
        .systemd
        .calls()
        .into_iter()
        .filter(|call| call.contains("web.service"));
    assert_eq!(calls.collect::<Vec<_>>(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn machine_with_a_duplicate_id_cannot_join_and_reports_it() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    let mut clone = TestMachine::new("aaa", "another boot");
    clone.start(&cluster.store).await;
    tokio::time::sleep(TTL * 3).await;
    assert_eq!(clone.get("/fleet/v1/units").await.status, 503);
    let ready = clone.get("/readyz").await;
    assert_eq!(ready.status, 503);
    assert!(ready.body.contains("not a member"), "{ready:?}");
    assert_eq!(clone.get("/livez").await.status, 200);
    assert_eq!(a.get("/fleet/v1/units").await.status, 200);
    assert_eq!(a.get("/readyz").await.body, "ok\n");
    assert!(a.runs("web.service") && is_active(cluster.records(), "web.service", &a.id));
    clone.stop(Shutdown::KeepUnits).await;
}

#[tokio::test(start_paused = true)]
async fn reloaded_metadata_moves_units_that_no_longer_fit() {
    let mut cluster = TestCluster::new().await;
    let (a, b) = (
        cluster.add_machine("aaa").await,
        cluster.add_machine("bbb").await,
    );
    a.reload(&[("disk", "ssd")]);
    a.launch("db.service", "MachineMetadata=disk=ssd").await;
    cluster.wait_until_active("db.service", &a.id).await;
    let generation = cluster.records().machines[&a.id].generation;
    b.reload(&[("disk", "ssd")]);
    a.reload(&[("disk", "hdd")]);
    cluster.wait_until_active("db.service", &b.id).await;
    assert_eq!(cluster.records().machines[&a.id].generation, generation);
}

#[tokio::test(start_paused = true)]
async fn state_dump_is_one_line_of_json() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    let line = a.daemon.as_ref().unwrap().dump_state();
    let state: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert_eq!(line.lines().count(), 1);
    assert_eq!(state["Member"]["ID"], "aaa");
    assert_eq!(
        state["Agent"]["States"]["web.service"]["ActiveState"],
        "active"
    );
    assert!(state["Engine"]["LeadsForSeconds"].is_u64(), "{line}");
}

#[tokio::test(start_paused = true)]
async fn a_leaving_machine_keeps_a_start_first_unit_until_a_dead_leader_is_replaced() {
    let mut cluster = TestCluster::new().await;
    let mut leader = cluster.add_machine("a").await;
    cluster
        .wait_until("a leads", |records| records.leader.is_some())
        .await;
    let (mut leaving, next) = (
        cluster.add_machine("b").await,
        cluster.add_machine("c").await,
    );
    leaving.reload(&[("disk", "ssd")]);
    leaving
        .launch(
            "web.service",
            "MachineMetadata=disk=ssd\nMoveOrder=start-first",
        )
        .await;
    cluster.wait_until_active("web.service", &leaving.id).await;
    next.reload(&[("disk", "ssd")]);

    leader.stop(Shutdown::KeepUnits).await;
    leaving.stop(Shutdown::HandOver).await;
    assert!(next.runs("web.service") && !leaving.runs("web.service"));
}
