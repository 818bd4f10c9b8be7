//! What happens to running units when the agent starts, the machine rejoins, and it leaves.

use std::time::Duration;

use model::UnitState;
use systemd::Systemd as _;

use crate::test_machine::{SLEEP, SLOW_STOP, TestMachine, unit};

#[tokio::test(start_paused = true)]
async fn new_agent_adopts_units_and_changes_nothing() {
    let mut machine = TestMachine::start().await;
    let ends = "[Service]\nType=oneshot\nExecStart=/bin/true\n";
    let fails = "[Service]\nExecStart=/bin/false\n";
    machine
        .launch(&[
            ("web.service", SLEEP),
            ("ends.service", ends),
            ("fails.service", fails),
        ])
        .await;
    machine.load(&[("idle.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    let failed = machine.wait_until_start_ended("fails.service").await;
    assert_eq!(failed.problem, "start failed: exit-code");
    machine.wait_until_start_ended("ends.service").await;
    machine
        .wait_for_active_state("idle.service", "inactive")
        .await;
    let before = machine.published_states();

    machine.restart_agent().await;
    machine.launch(&[("new.service", SLEEP)]).await;
    machine.wait_until_running("new.service").await;

    assert_eq!(machine.systemd.calls(), ["start new.service"]);
    machine
        .wait_for("fails.service", |state| !state.crash.is_empty())
        .await;
    let after = machine.published_states();
    // systemd does not tell a new agent why a unit has failed, and the journal is searched again; the
    // first agent has seen the states a little later than they began
    let without_details = |state: &UnitState| UnitState {
        problem: String::new(),
        crash: String::new(),
        withdrawn: false,
        paused: false,
        start_failed: false,
        health: None,
        will_not_elapse: false,
        ports: Default::default(),
        since: 0,
        ..state.clone()
    };
    for (name, state) in &before {
        let state_after = after.get(name).map(without_details);
        assert_eq!(state_after, Some(without_details(state)), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn unit_removed_while_the_agent_was_down_is_stopped_when_it_starts() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[("web.service", SLEEP), ("old.service", SLEEP)])
        .await;
    machine.wait_until_running("web.service").await;
    machine.wait_until_running("old.service").await;
    machine.kill_agent().await;
    machine.remove(&["old.service"]).await;
    machine.restart_agent().await;
    machine.wait_until_absent("old.service").await;
    assert_eq!(
        machine.systemd.calls(),
        ["stop old.service", "disable old.service"]
    );
}

#[tokio::test(start_paused = true)]
async fn only_assigned_units_are_started_after_a_reboot() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[("web.service", SLEEP), ("elsewhere.service", SLEEP)])
        .await;
    machine.wait_until_running("web.service").await;
    machine.wait_until_running("elsewhere.service").await;
    machine.reboot().await;
    machine.remove(&["elsewhere.service"]).await;
    machine.restart_agent().await;
    machine.wait_until_absent("elsewhere.service").await;
    machine.wait_until_running("web.service").await;
    assert_eq!(
        machine.count_calls("start"),
        1,
        "{:?}",
        machine.systemd.calls()
    );
}

#[tokio::test(start_paused = true)]
async fn units_are_started_but_not_stopped_until_the_schedule_is_confirmed() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    machine.rejoin().await;
    machine.remove(&["web.service"]).await;
    machine.launch(&[("new.service", SLEEP)]).await;
    machine.wait_until_running("new.service").await;
    machine.wait_until_running("web.service").await;
    assert_eq!(machine.count_calls("stop"), 0);
    machine.confirm_schedule().await;
    machine.wait_until_absent("web.service").await;
    assert_eq!(machine.count_calls("stop"), 1);
}

/// For example after fleetd was frozen: the leader may have moved its units, and new assignments
/// may be meant for another machine with the same id.
#[tokio::test(start_paused = true)]
async fn nothing_is_changed_while_the_lease_may_have_expired() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[("web.service", SLEEP), ("old.service", SLEEP)])
        .await;
    machine.wait_until_running("web.service").await;
    machine.wait_until_running("old.service").await;
    let before = machine.systemd.running();
    let mut renewing = machine.renew_lease_unnoticed().await;
    machine.wait_until_lease_is_uncertain().await;
    machine.remove(&["web.service", "old.service"]).await;
    machine.launch(&[("new.service", SLEEP)]).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(machine.systemd.running(), before);
    machine.launch(&[("web.service", SLEEP)]).await;
    let after_all = machine.memberships.borrow().clone();
    renewing.adopt_renewals(&after_all);
    machine.wait_until_absent("old.service").await;
    assert_eq!(machine.count_calls("stop"), 1);
    machine.wait_until_up("new.service").await;
    let web = unit("web.service");
    assert_eq!(machine.systemd.running()[&web], before[&web]);
}

#[tokio::test(start_paused = true)]
async fn all_states_are_published_under_a_new_membership() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[("a.service", SLEEP), ("b.service", SLEEP)])
        .await;
    machine.wait_until_running("a.service").await;
    machine.wait_until_running("b.service").await;
    machine.rejoin().await;
    machine.wait_until_running("a.service").await;
    machine.wait_until_running("b.service").await;
    assert_eq!(machine.count_calls("start"), 2);
}

#[tokio::test(start_paused = true)]
async fn leaving_stops_all_units_and_removes_their_files() {
    let mut machine = TestMachine::start().await;
    machine
        .launch(&[("a.service", SLEEP), ("slow.service", SLOW_STOP)])
        .await;
    machine.wait_until_running("a.service").await;
    machine.wait_until_running("slow.service").await;
    machine.kill_agent().await;
    let left = machine
        .agent
        .leave(
            None,
            agent::LeaveLimits::within(Duration::from_secs(10)),
            |_| (),
        )
        .await
        .unwrap();
    assert_eq!(left.into_iter().collect::<Vec<_>>(), [unit("slow.service")]);
    assert!(!machine.unit_path("a.service").exists());
    assert!(machine.unit_path("slow.service").exists());

    let left = machine
        .agent
        .leave(
            None,
            agent::LeaveLimits::within(Duration::from_secs(90)),
            |_| (),
        )
        .await
        .unwrap();
    assert!(left.is_empty(), "{left:?}");
    assert!(!machine.unit_path("slow.service").exists());
}

#[tokio::test(start_paused = true)]
async fn interrupted_restart_of_a_triggered_service_is_completed() {
    let mut machine = TestMachine::start().await;
    machine.load(&[("echo.service", SLEEP)]).await;
    machine
        .launch(&[("echo.socket", "[Socket]\nListenStream=7\n")])
        .await;
    machine.wait_for_active_state("echo.socket", "active").await;
    let service = unit("echo.service");
    machine.systemd.start(&service).await.unwrap();
    machine
        .wait_for_active_state("echo.service", "active")
        .await;

    machine.systemd.set_unreachable(true);
    let new_text = format!("{SLEEP}Nice=1\n");
    machine.load(&[("echo.service", &new_text)]).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let written = std::fs::read_to_string(machine.unit_path("echo.service"));
    assert_eq!(written.unwrap(), new_text);
    machine.kill_agent().await;
    machine.systemd.set_unreachable(false);
    machine.start_agent();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(machine.systemd.running_text(&service), Some(new_text));
}
