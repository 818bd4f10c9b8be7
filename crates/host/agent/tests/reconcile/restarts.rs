//! Restarts of failing units (`RescheduleAfter=`).

use std::time::Duration;

use tokio::time::Instant;

use crate::test_machine::{SLEEP, TestMachine, unit};

/// A service that fails at once.
const FAILS: &str = "[Service]\nExecStart=/bin/false\n";

#[tokio::test(start_paused = true)]
async fn unit_with_reschedule_after_is_restarted_until_its_limit() {
    let mut machine = TestMachine::start().await;
    let text = format!("{FAILS}[X-Fleet]\nRescheduleAfter=3\n");
    let begun = Instant::now();
    machine.launch(&[("bad.service", &text)]).await;
    let state = machine
        .wait_for("bad.service", |state| state.failures == 1)
        .await;
    assert_eq!(
        state.problem,
        "failed once; restarted after 5s (RescheduleAfter=3)"
    );
    let state = machine
        .wait_for("bad.service", |state| state.failures == 3)
        .await;
    assert_eq!(
        (state.active.as_str(), state.problem.as_str()),
        (
            "failed",
            "failed 3 times; not restarted on this machine (RescheduleAfter=3)"
        )
    );
    let took = begun.elapsed().as_secs();
    assert!((15..20).contains(&took), "{took} s");
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(machine.count_calls("start bad.service"), 3);
}

#[tokio::test(start_paused = true)]
async fn failures_are_counted_anew_after_a_healthy_period() {
    let mut machine = TestMachine::start().await;
    let text = format!("{SLEEP}[X-Fleet]\nRescheduleAfter=2\n");
    machine.launch(&[("web.service", &text)]).await;
    for _ in 0..3 {
        machine.wait_until_running("web.service").await;
        tokio::time::sleep(Duration::from_secs(700)).await;
        machine.systemd.crash(&unit("web.service"));
        let state = machine.wait_for_active_state("web.service", "failed").await;
        assert_eq!(state.failures, 1);
        machine
            .wait_for("web.service", |state| state.active == "active")
            .await;
    }
    // quickly one after the other
    machine.wait_until_running("web.service").await;
    machine.systemd.crash(&unit("web.service"));
    machine
        .wait_for("web.service", |state| state.failures == 2)
        .await;
}

#[tokio::test(start_paused = true)]
async fn unit_without_reschedule_after_is_left_to_systemd() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("bad.service", FAILS)]).await;
    let state = machine.wait_for_active_state("bad.service", "failed").await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(
        (state.failures, machine.count_calls("start bad.service")),
        (0, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn crash_is_reported_until_the_next_start() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    assert_eq!(machine.wait_until_running("web.service").await.crash, "");
    tokio::time::sleep(Duration::from_secs(1)).await;
    machine.systemd.crash_and_restart(&unit("web.service"));
    let state = machine
        .wait_for("web.service", |state| !state.crash.is_empty())
        .await;
    assert_eq!(state.active, "active", "systemd has restarted it");

    let replaced = SLEEP.replace("100000", "200000");
    machine.launch(&[("web.service", &replaced)]).await;
    machine
        .wait_for("web.service", |state| {
            state.crash.is_empty() && state.active == "active" && !state.starting
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn long_after_the_start_only_a_lasting_failure_is_reported() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    // the longest time that a rollout may wait
    tokio::time::sleep(model::rollout::MAX_SETTLE_TIME).await;
    machine.systemd.crash_and_restart(&unit("web.service"));
    tokio::time::sleep(Duration::from_secs(1)).await;
    machine.systemd.crash(&unit("web.service"));
    let state = machine
        .wait_for("web.service", |state| !state.crash.is_empty())
        .await;
    assert_eq!(state.active, "failed");
}
