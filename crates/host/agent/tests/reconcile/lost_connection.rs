//! Starts and stops whose end is not reported, because the connection to systemd is lost or no agent runs.

use std::time::Duration;

use model::{DesiredState, Ending, UnitState};

use crate::test_machine::{SLOW_STOP, TestMachine};

#[tokio::test(start_paused = true)]
async fn unit_launched_during_an_unreported_stop_is_restarted() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("slow.service", SLOW_STOP)]).await;
    machine.wait_until_running("slow.service").await;
    let before = machine.systemd.running();
    machine.remove(&["slow.service"]).await;
    machine
        .wait_for_active_state("slow.service", "deactivating")
        .await;
    machine.systemd.set_unreachable(true);
    machine.launch(&[("slow.service", SLOW_STOP)]).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    machine.systemd.set_unreachable(false);
    machine.wait_until_up("slow.service").await;
    assert_ne!(machine.systemd.running(), before);
    machine.wait_until_running("slow.service").await;
}

#[tokio::test(start_paused = true)]
async fn unreported_stop_is_published_after_a_reconnect() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("slow.service", SLOW_STOP)]).await;
    machine.wait_until_running("slow.service").await;
    machine.load(&[("slow.service", SLOW_STOP)]).await;
    machine
        .wait_for_active_state("slow.service", "deactivating")
        .await;
    machine.systemd.set_unreachable(true);
    // its job is lost, and its status cannot be read
    tokio::time::sleep(Duration::from_secs(120)).await;
    let is_stopping =
        |state: &UnitState| state.active == "deactivating" && state.problem.is_empty();
    machine.wait_for("slow.service", is_stopping).await;
    machine.systemd.set_unreachable(false);
    let stopped = |state: &UnitState| {
        state.active == "inactive" && state.current_state == DesiredState::Loaded
    };
    let state = machine.wait_for("slow.service", stopped).await;
    assert_eq!(state.problem, "");
}

#[tokio::test(start_paused = true)]
async fn unit_that_stopped_while_the_agent_was_down_is_restarted_if_launched_again() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("slow.service", SLOW_STOP)]).await;
    machine.wait_until_running("slow.service").await;
    machine.load(&[("slow.service", SLOW_STOP)]).await;
    machine
        .wait_for_active_state("slow.service", "deactivating")
        .await;
    machine.kill_agent().await;
    machine.launch(&[("slow.service", SLOW_STOP)]).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(machine.systemd.running().is_empty());
    machine.restart_agent().await;
    machine.wait_until_up("slow.service").await;
}

#[tokio::test(start_paused = true)]
async fn job_that_only_a_busy_journal_knows_is_judged_when_that_answers() {
    let job = "[Service]\nType=oneshot\nExecStart=/bin/sleep 5\n";
    let mut machine = TestMachine::start().await;
    machine.launch(&[("job.service", job)]).await;
    machine
        .wait_for_active_state("job.service", "activating")
        .await;
    machine.systemd.set_journal_busy(true);
    machine.systemd.set_unreachable(true);
    machine.systemd.disconnect();
    tokio::time::sleep(Duration::from_secs(10)).await;
    machine.systemd.set_unreachable(false);
    tokio::time::sleep(Duration::from_secs(30)).await;
    machine
        .wait_for_active_state("job.service", "activating")
        .await;
    machine.systemd.set_journal_busy(false);
    let is_finished = |state: &UnitState| state.ending == Some(Ending::Finished);
    machine.wait_for("job.service", is_finished).await;
}
