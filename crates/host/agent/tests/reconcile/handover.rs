//! Units that move to another machine: they wait for it, or it waits for them.

use std::time::Duration;

use model::{DesiredState, UnitState};
use tokio::time::{Instant, sleep};

use crate::test_machine::{SLEEP, SLOW_STOP, TestMachine, file, unit};

fn start_first() -> String {
    format!("{SLEEP}[X-Fleet]\nMoveOrder=start-first\n")
}

fn is_running(machine: &TestMachine) -> bool {
    machine.systemd.running().contains_key(&unit("web.service"))
}

/// Returns a machine that runs `web.service`, and another one that must run it from now on but has
/// not started it.
async fn moving(text: &str) -> (TestMachine, records::Membership) {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", text)]).await;
    machine.wait_until_running("web.service").await;
    let other = machine.move_to_other_machine("web.service").await;
    (machine, other)
}

#[tokio::test(start_paused = true)]
async fn unit_runs_until_another_machine_has_started_it() {
    let (mut machine, other) = moving(&start_first()).await;
    sleep(Duration::from_secs(20)).await;
    assert!(is_running(&machine));
    machine
        .publish_from(&other, "web.service", "activating")
        .await;
    sleep(Duration::from_secs(20)).await;
    assert!(is_running(&machine));
    machine.publish_from(&other, "web.service", "active").await;
    let up = Instant::now();
    machine.wait_until_withdrawn("web.service").await;
    assert!(up.elapsed() < Duration::from_secs(1), "{:?}", up.elapsed());
    assert!(!is_running(&machine) && !machine.unit_path("web.service").exists());
}

#[tokio::test(start_paused = true)]
async fn unit_without_start_first_is_stopped_at_once() {
    let (mut machine, _other) = moving(SLEEP).await;
    let moved = Instant::now();
    machine.wait_until_withdrawn("web.service").await;
    assert!(moved.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn unit_is_stopped_if_its_new_version_does_not_start_first() {
    let (mut machine, _other) = moving(&start_first()).await;
    machine
        .set_desired_state("web.service", SLEEP, DesiredState::Launched)
        .await;
    machine.wait_until_withdrawn("web.service").await;
    assert!(!is_running(&machine));
}

#[tokio::test(start_paused = true)]
async fn unit_runs_on_while_the_other_machine_fails_to_start_it() {
    let (mut machine, other) = moving(&start_first()).await;
    machine.publish_from(&other, "web.service", "failed").await;
    sleep(Duration::from_secs(600)).await;
    assert!(is_running(&machine));
    machine.publish_from(&other, "web.service", "active").await;
    machine.wait_until_withdrawn("web.service").await;
    assert!(!is_running(&machine));
}

#[tokio::test(start_paused = true)]
async fn unit_that_returns_during_a_handover_is_not_touched() {
    let (mut machine, _other) = moving(&start_first()).await;
    let before = machine.systemd.running();
    sleep(Duration::from_secs(5)).await;
    machine.launch(&[("web.service", &start_first())]).await;
    sleep(Duration::from_secs(300)).await;
    assert_eq!(machine.systemd.running(), before);
}

#[tokio::test(start_paused = true)]
async fn unit_that_becomes_inactive_during_a_handover_is_stopped_at_once() {
    let (mut machine, _other) = moving(&start_first()).await;
    sleep(Duration::from_secs(5)).await;
    assert!(is_running(&machine));
    machine
        .set_desired_state("web.service", &start_first(), DesiredState::Inactive)
        .await;
    let unwanted = Instant::now();
    machine.wait_until_withdrawn("web.service").await;
    assert!(unwanted.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn new_agent_continues_a_handover() {
    let (mut machine, other) = moving(&start_first()).await;
    machine.restart_agent().await;
    sleep(Duration::from_secs(10)).await;
    assert!(is_running(&machine));
    machine.publish_from(&other, "web.service", "active").await;
    machine.wait_until_withdrawn("web.service").await;
    assert!(!is_running(&machine));
}

#[tokio::test(start_paused = true)]
async fn unit_waits_until_its_previous_machine_has_stopped_it() {
    let mut machine = TestMachine::start().await;
    let other = machine.join_other_machine().await;
    let stopping = UnitState {
        active: "deactivating".to_owned(),
        sub: "stop".to_owned(),
        ..UnitState::running(file(SLEEP).hash())
    };
    let states = [(unit("web.service"), Some(stopping))];
    other.publish(&states).await.unwrap();
    machine
        .launch(&[("web.service", SLEEP), ("new.service", SLEEP)])
        .await;
    machine.wait_until_running("new.service").await;
    let state = machine
        .wait_for("web.service", |state| !state.problem.is_empty())
        .await;
    assert_eq!(state.problem, "still running on machine m2");
    assert!(state.starting && !is_running(&machine));
    sleep(Duration::from_secs(60)).await;
    assert!(!is_running(&machine));
    let gone = [(unit("web.service"), None)];
    other.publish(&gone).await.unwrap();
    machine.wait_until_running("web.service").await;
}

#[tokio::test(start_paused = true)]
async fn unit_waits_until_a_conflicting_unit_has_stopped() {
    let mut machine = TestMachine::start().await;
    let slow = format!("{SLOW_STOP}[X-Fleet]\nConflicts=web*\n");
    machine.launch(&[("old.service", &slow)]).await;
    machine.wait_until_running("old.service").await;
    machine.remove(&["old.service"]).await;
    machine
        .launch(&[("web.service", SLEEP), ("new.service", SLEEP)])
        .await;
    machine.wait_until_running("new.service").await;
    let state = machine
        .wait_for("web.service", |state| !state.problem.is_empty())
        .await;
    assert_eq!(
        state.problem,
        "old.service is still stopping on this machine (Conflicts=)"
    );
    assert!(!is_running(&machine));
    let begun = Instant::now();
    machine.wait_until_running("web.service").await;
    let took = begun.elapsed().as_secs();
    assert!((50..70).contains(&took), "{took} s");
}
