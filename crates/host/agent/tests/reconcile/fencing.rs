//! Fenced units: at most one machine runs each of them at a time.

use std::time::Duration;

use model::{DesiredState, UnitState};
use systemd::Systemd as _;

use crate::test_machine::{SLEEP, TestMachine, unit};

fn fenced() -> String {
    format!("{SLEEP}TimeoutStopSec=5\n[X-Fleet]\nFence=yes\n")
}

#[tokio::test(start_paused = true)]
async fn fenced_unit_is_claimed_from_its_start_to_its_stop() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_running("db.service").await;
    let (claimed_by, token) = machine.claim("db.service").unwrap();
    assert_eq!(claimed_by.as_str(), "m1");
    let drop_ins = machine.directories.runtime_units.join("db.service.d");
    let read = |name: &str| std::fs::read_to_string(drop_ins.join(name)).unwrap();
    assert_eq!(
        read("fleet-fence.env"),
        format!("FLEET_FENCING_TOKEN={token}\n")
    );
    let drop_in = machine
        .directories
        .units
        .join("db.service.d/zz-fleet-fence.conf");
    let bound = std::fs::read_to_string(&drop_in).unwrap();
    assert!(bound.contains("Wants=fleet:fence.service"), "{bound}");
    assert!(bound.contains("\nTimeoutStopSec=5\n"), "{bound}");
    assert!(bound.contains("\nStopSec=10\n"), "{bound}");
    let calls = machine.systemd.calls().join(", ");
    assert!(
        calls.ends_with("start fleet:fence.service, reload, start db.service"),
        "{calls}"
    );

    machine.load(&[("db.service", &fenced())]).await;
    machine
        .wait_for_active_state("db.service", "inactive")
        .await;
    machine.wait_until_unclaimed("db.service").await;
    assert!(machine.systemd.running().is_empty());
    assert!(
        !drop_ins.join("fleet-fence.env").exists(),
        "it cannot be started manually"
    );

    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_running("db.service").await;
    let (_, later) = machine.claim("db.service").unwrap();
    assert!(later > token);
    machine.remove(&["db.service"]).await;
    machine.wait_until_absent("db.service").await;
    machine.wait_until_unclaimed("db.service").await;
    assert!(!drop_ins.exists() && !drop_in.exists());
}

#[tokio::test(start_paused = true)]
async fn fenced_unit_waits_until_another_machine_releases_it() {
    let mut machine = TestMachine::start().await;
    let other = machine
        .claim_on_other_machine("db.service", &fenced())
        .await;
    machine.launch(&[("db.service", &fenced())]).await;
    let state = machine
        .wait_for("db.service", |state| !state.problem.is_empty())
        .await;
    assert_eq!(state.problem, "machine m2 may still be running it (Fence=)");
    assert!(state.starting && state.current_state == DesiredState::Loaded);
    assert!(machine.systemd.running().is_empty());
    other.release(&unit("db.service")).await.unwrap();
    let state = machine.wait_until_running("db.service").await;
    assert_eq!(state.problem, "");
}

#[tokio::test(start_paused = true)]
async fn fenced_unit_stops_when_the_lease_expires_and_restarts_after_a_rejoin() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[("db.service", &fenced()), ("web.service", SLEEP)])
        .await;
    machine.wait_until_running("db.service").await;
    machine.wait_until_running("web.service").await;
    let before = machine.systemd.running();
    // the lease is not renewed
    let ttl = machine.memberships.borrow().ttl;
    tokio::time::sleep(ttl + Duration::from_secs(1)).await;
    let left = machine.systemd.running();
    assert_eq!(left.keys().collect::<Vec<_>>(), [&unit("web.service")]);
    machine.rejoin().await;
    machine.wait_until_up("db.service").await;
    let after = machine.systemd.running();
    assert_eq!(after[&unit("web.service")], before[&unit("web.service")]);
    assert_ne!(after[&unit("db.service")], before[&unit("db.service")]);
}

#[tokio::test(start_paused = true)]
async fn fenced_unit_stopped_by_the_lease_is_reported_as_loaded_if_it_must_not_run() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_running("db.service").await;
    machine.wait_until_lease_is_overdue().await;
    let membership = machine.rejoin_unnoticed().await;
    machine.load(&[("db.service", &fenced())]).await;
    machine.memberships.send_replace(membership);
    let down = |state: &UnitState| {
        state.active == "inactive" && state.current_state == DesiredState::Loaded && !state.starting
    };
    machine.wait_for("db.service", down).await;
}

#[tokio::test(start_paused = true)]
async fn new_agent_keeps_claims() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_running("db.service").await;
    let before = (machine.claim("db.service"), machine.systemd.running());
    machine.restart_agent().await;
    machine.launch(&[("new.service", SLEEP)]).await;
    machine.wait_until_running("new.service").await;
    assert_eq!(machine.systemd.calls(), ["start new.service"]);
    assert_eq!(machine.claim("db.service"), before.0);
    machine.remove(&["db.service"]).await;
    machine.wait_until_unclaimed("db.service").await;
}

/// Returns a machine on which systemd has stopped `db.service` because the lease had expired. The
/// machine has rejoined, and no agent runs.
async fn stopped_while_the_agent_was_dead() -> TestMachine {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_running("db.service").await;
    machine.kill_agent().await;
    let ttl = machine.memberships.borrow().ttl;
    tokio::time::sleep(ttl + Duration::from_secs(1)).await;
    assert!(machine.systemd.running().is_empty());
    machine.rejoin().await;
    machine
}

#[tokio::test(start_paused = true)]
async fn unit_stopped_by_the_lease_while_the_agent_was_down_is_restarted() {
    let mut machine = stopped_while_the_agent_was_dead().await;
    machine.restart_agent().await;
    machine.wait_until_up("db.service").await;
}

#[tokio::test(start_paused = true)]
async fn fenced_unit_keeps_running_while_systemd_does_not_answer() {
    let mut machine = TestMachine::start().await;
    machine.keep_lease_renewed();
    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_running("db.service").await;
    let (before, ttl) = (machine.systemd.running(), machine.memberships.borrow().ttl);
    machine.systemd.set_unreachable(true);
    tokio::time::sleep(ttl * 3).await;
    assert_eq!(machine.systemd.running(), before);
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_was_stopped_is_started_again() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_running("db.service").await;
    let stop = machine
        .systemd
        .stop(&unit(fence_guard::SERVICE))
        .await
        .unwrap();
    stop.result().await;
    let ttl = machine.memberships.borrow().ttl;
    tokio::time::sleep(ttl + Duration::from_secs(1)).await;
    assert!(machine.systemd.running().is_empty());
}

#[tokio::test(start_paused = true)]
async fn fenced_unit_that_another_machine_has_claimed_is_stopped() {
    let mut machine = TestMachine::new().await;
    machine.confirm_schedule().await;
    machine.launch(&[("db.service", &fenced())]).await;
    machine.start_agent();
    machine.wait_until_running("db.service").await;
    machine.kill_agent().await;
    // the records are those of a backup
    machine.release_claim("db.service").await;
    let other = machine
        .claim_on_other_machine("db.service", &fenced())
        .await;
    machine.restart_agent().await;
    machine
        .wait_for("db.service", |state| {
            state.active == "inactive" && state.starting
        })
        .await;
    assert!(machine.systemd.running().is_empty());
    other.release(&unit("db.service")).await.unwrap();
    machine.wait_until_running("db.service").await;
}

/// After a rollback, another machine may be running the unit without a claim. The revision on disk
/// reveals the rollback.
#[tokio::test(start_paused = true)]
async fn fenced_unit_waits_after_a_rollback_of_etcd() {
    let mut machine = TestMachine::start_with_ttl(Duration::from_secs(300)).await;
    machine.keep_lease_renewed();
    machine.launch(&[("ours.service", &fenced())]).await;
    machine.wait_until_running("ours.service").await;
    let revision_file = machine.directories.receipts.join(".fleet-revision");
    let ttl = machine.memberships.borrow().ttl;
    tokio::time::sleep(ttl).await;
    let saved_revision: i64 = std::fs::read_to_string(&revision_file)
        .unwrap()
        .split_whitespace()
        .next()
        .unwrap()
        .parse()
        .unwrap();
    assert_eq!(saved_revision, machine.revision().await);

    std::fs::write(&revision_file, format!("{}", saved_revision + 100)).unwrap();
    let before = machine.systemd.running();
    machine.restart_agent().await;
    machine.begin_epoch().await;
    machine
        .launch(&[("db.service", &fenced()), ("web.service", SLEEP)])
        .await;
    let waits = machine
        .wait_for("db.service", |state| !state.problem.is_empty())
        .await;
    assert!(
        waits
            .problem
            .starts_with("the store was restored to an earlier state"),
        "{waits:?}"
    );
    machine.wait_until_running("web.service").await;
    tokio::time::sleep(ttl).await;
    assert!(!machine.systemd.running().contains_key(&unit("db.service")));
    machine.wait_until_running("db.service").await;
    let after = machine.systemd.running();
    assert_eq!(after[&unit("ours.service")], before[&unit("ours.service")]);
}

/// No other machine can have claimed the unit within its stop time.
#[tokio::test(start_paused = true)]
async fn a_rollback_does_not_delay_a_unit_that_the_guard_has_just_stopped() {
    let mut machine = stopped_while_the_agent_was_dead().await;
    let revision_file = machine.directories.receipts.join(".fleet-revision");
    std::fs::write(revision_file, (machine.revision().await + 100).to_string()).unwrap();
    let start = tokio::time::Instant::now();
    machine.restart_agent().await;
    machine.begin_epoch().await;
    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_up("db.service").await;
    assert!(start.elapsed() < Duration::from_secs(10));
}

#[tokio::test(start_paused = true)]
async fn malformed_claim_is_replaced_by_the_machine_that_runs_the_unit() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("db.service", &fenced())]).await;
    machine.wait_until_running("db.service").await;
    let before = machine.systemd.running();
    machine.kill_agent().await;
    let revision = machine.corrupt_claim("db.service").await;
    machine.restart_agent().await;
    machine
        .wait_until_claimed_after("db.service", revision)
        .await;
    assert_eq!(machine.systemd.running(), before);
    machine.remove(&["db.service"]).await;
    machine.wait_until_unclaimed("db.service").await;
}

#[tokio::test(start_paused = true)]
async fn unit_with_a_malformed_claim_waits_until_it_is_deleted() {
    let mut machine = TestMachine::start().await;
    machine.corrupt_claim("db.service").await;
    machine.launch(&[("db.service", &fenced())]).await;
    let state = machine
        .wait_for("db.service", |state| !state.problem.is_empty())
        .await;
    assert_eq!(
        state.problem,
        "malformed claim /fleet/claim/db.service; delete it once the unit runs nowhere (Fence=)"
    );
    assert!(machine.systemd.running().is_empty());
    machine.delete_claim("db.service").await;
    machine.wait_until_running("db.service").await;
}
