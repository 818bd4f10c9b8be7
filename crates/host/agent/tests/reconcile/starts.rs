//! Starts that fail, wait or hang.

use std::time::Duration;

use model::DesiredState;
use tokio::time::Instant;

use crate::test_machine::{INVALID, NEVER_STARTED, SLEEP, SLOW_STOP, TestMachine, unit};

#[tokio::test(start_paused = true)]
async fn invalid_unit_is_reported_and_not_retried_until_it_changes() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("bad.service", INVALID)]).await;
    let state = machine
        .wait_for("bad.service", |state| !state.problem.is_empty())
        .await;
    assert_eq!(
        state.problem,
        "start failed: Unit bad.service has a bad unit file setting."
    );
    assert_eq!(
        (state.load.as_str(), state.current_state),
        ("bad-setting", DesiredState::Loaded)
    );
    machine.launch(&[("good.service", SLEEP)]).await;
    machine.wait_until_running("good.service").await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(machine.count_calls("start bad.service"), 1);

    machine.launch(&[("bad.service", SLEEP)]).await;
    assert_eq!(machine.wait_until_running("bad.service").await.problem, "");
}

#[tokio::test(start_paused = true)]
async fn invalid_unit_is_retried_after_a_stop_and_start() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("bad.service", INVALID)]).await;
    machine
        .wait_for("bad.service", |state| !state.problem.is_empty())
        .await;
    machine.load(&[("bad.service", INVALID)]).await;
    machine
        .wait_for("bad.service", |state| state.problem.is_empty())
        .await;
    machine.launch(&[("bad.service", INVALID)]).await;
    machine
        .wait_for("bad.service", |state| !state.problem.is_empty())
        .await;
    assert_eq!(machine.count_calls("start bad.service"), 2);
}

#[tokio::test(start_paused = true)]
async fn failed_start_job_is_reported_with_its_result() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[(
            "job.service",
            "[Service]\nType=oneshot\nExecStart=/bin/false\n",
        )])
        .await;
    let state = machine.wait_until_start_ended("job.service").await;
    assert_eq!(state.problem, "start failed: failed");
    assert_eq!(state.active, "failed");
}

#[tokio::test(start_paused = true)]
async fn queued_start_is_reported_as_starting() {
    let mut machine = TestMachine::start().await;
    let first = "[Service]\nType=oneshot\nExecStart=/bin/sleep 60\n";
    let next = "[Unit]\nAfter=first.service\n[Service]\nType=oneshot\nExecStart=/bin/true\n";
    machine.launch(&[("first.service", first)]).await;
    machine
        .wait_for_active_state("first.service", "activating")
        .await;
    let before = Instant::now();
    machine.launch(&[("next.service", next)]).await;
    let queued = machine.wait_until_launched("next.service").await;
    assert_eq!(
        (queued.active.as_str(), queued.starting),
        ("inactive", true)
    );
    machine.restart_agent().await;
    let ended = machine.wait_until_start_ended("next.service").await;
    assert_eq!(
        (ended.active.as_str(), ended.problem.as_str()),
        ("inactive", "")
    );
    assert!(before.elapsed() > Duration::from_secs(50));
    assert_eq!(
        machine.systemd.calls(),
        Vec::<String>::new(),
        "it was adopted"
    );
}

#[tokio::test(start_paused = true)]
async fn queued_start_is_cancelled_when_the_unit_is_removed() {
    let mut machine = TestMachine::start().await;
    let next = format!("[Unit]\nAfter=first.service\n{SLEEP}");
    machine.launch(&[("first.service", NEVER_STARTED)]).await;
    machine
        .wait_for_active_state("first.service", "activating")
        .await;
    machine.launch(&[("next.service", &next)]).await;
    machine.wait_until_launched("next.service").await;
    machine.remove(&["next.service"]).await;
    machine.wait_until_absent("next.service").await;
    assert_eq!(machine.count_calls("stop next.service"), 1);
    machine.destroy("first.service", NEVER_STARTED).await;
    machine.wait_until_absent("first.service").await;
    assert_eq!(machine.systemd.running_text(&unit("next.service")), None);
}

#[tokio::test(start_paused = true)]
async fn hanging_units_do_not_delay_others() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[
            ("hangs.service", NEVER_STARTED),
            ("slow.service", SLOW_STOP),
        ])
        .await;
    machine
        .wait_for_active_state("hangs.service", "activating")
        .await;
    machine.wait_until_running("slow.service").await;
    machine.remove(&["slow.service"]).await;
    machine
        .wait_for_active_state("slow.service", "deactivating")
        .await;
    let before = Instant::now();
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    machine.remove(&["web.service"]).await;
    machine.destroy("hangs.service", NEVER_STARTED).await;
    machine.wait_until_absent("web.service").await;
    machine.wait_until_absent("hangs.service").await;
    assert!(
        before.elapsed() < Duration::from_secs(10),
        "{:?}",
        before.elapsed()
    );
    assert!(
        machine.unit_path("slow.service").exists(),
        "a file stays until its unit is down"
    );
    machine.wait_until_absent("slow.service").await;
    assert!(!machine.unit_path("slow.service").exists());
}

#[tokio::test(start_paused = true)]
async fn units_of_a_batch_may_require_each_other() {
    let mut machine = TestMachine::start().await;
    let needs = |other: &str| format!("[Unit]\nRequires={other}\n{SLEEP}");
    let (a, b) = (needs("b.service"), needs("c.service"));
    machine
        .launch(&[("a.service", &a), ("b.service", &b), ("c.service", SLEEP)])
        .await;
    for name in ["a.service", "b.service", "c.service"] {
        assert_eq!(machine.wait_until_running(name).await.problem, "");
    }
}

#[tokio::test(start_paused = true)]
async fn steps_are_retried_when_systemd_is_reachable_again() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("old.service", SLEEP)]).await;
    machine.wait_until_running("old.service").await;
    machine.systemd.set_unreachable(true);
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.remove(&["old.service"]).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    machine.systemd.set_unreachable(false);
    machine.wait_until_running("web.service").await;
    machine.wait_until_absent("old.service").await;
}

#[tokio::test(start_paused = true)]
async fn unit_does_not_bring_one_along_that_still_runs_elsewhere() {
    let mut machine = TestMachine::start().await;
    let other = machine.join_other_machine().await;
    machine.load(&[("db.service", SLEEP)]).await;
    machine
        .wait_for_active_state("db.service", "inactive")
        .await;
    machine.publish_from(&other, "db.service", "active").await;
    let helper = format!("[Unit]\nWants=proxy.service\n{SLEEP}");
    let proxy = format!("[Unit]\nRequires=db.service\nAfter=db.service\n{SLEEP}");
    let units = [
        ("db.service", SLEEP),
        ("helper.service", &*helper),
        ("proxy.service", &*proxy),
    ];
    machine.launch(&units).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let state = machine
        .wait_for("helper.service", |state| !state.problem.is_empty())
        .await;
    assert!(
        state
            .problem
            .contains("db.service, which it depends on, waits: still running on machine"),
        "{}",
        state.problem
    );
    assert_eq!(machine.count_calls("start"), 0);

    machine.publish_from(&other, "db.service", "inactive").await;
    for (name, _) in units {
        assert_eq!(machine.wait_until_running(name).await.problem, "");
    }
}
