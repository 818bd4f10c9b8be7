//! How runs of units end without a failure, and units that were stopped together with another one.

use std::time::Duration;

use model::{Activity, Ending};
use systemd::Systemd as _;

use crate::test_machine::{SLEEP, SLOW_STOP, TestMachine, unit};

const HELPER: &str = "[Unit]
Requires=queue.service
After=queue.service
[Service]
ExecStart=/bin/sleep 100000
";

const HELPER_OF_VPN: &str = "[Unit]
Requires=vpn.service
After=vpn.service
[Service]
ExecStart=/bin/sleep 100000
";

async fn wait_for_activity(machine: &mut TestMachine, name: &str, activity: Activity) {
    machine
        .wait_for(name, |state| state.activity() == activity)
        .await;
}

/// Stops a unit as an administrator of the machine does.
async fn stop_by_hand(machine: &TestMachine, name: &str) {
    let job = machine.systemd.stop(&unit(name)).await.unwrap();
    job.result().await;
}

#[tokio::test(start_paused = true)]
async fn unit_runs_after_an_update_of_the_unit_that_it_requires() {
    let mut machine = TestMachine::start().await;
    // the helper is down for as long as the queue stops
    let units = [
        ("queue.service", SLOW_STOP),
        ("queue-helper.service", HELPER),
    ];
    machine.launch(&units).await;
    machine.wait_until_running("queue-helper.service").await;
    machine.systemd.clear_calls();

    let new_version = format!("{SLEEP}# new\n[Service]\nEnvironment=VERSION=2\n");
    machine.launch(&[("queue.service", &new_version)]).await;
    machine
        .wait_for("queue-helper.service", |state| {
            state.activity() == Activity::DependencyStopped
        })
        .await;
    wait_for_activity(&mut machine, "queue-helper.service", Activity::Running).await;
    assert_eq!(machine.count_calls("start queue-helper.service"), 1);
}

#[tokio::test(start_paused = true)]
async fn start_that_is_ended_by_the_stop_of_a_dependency_is_no_failure() {
    let mut machine = TestMachine::start().await;
    let (helper, text) = (
        "queue-helper.service",
        format!("{HELPER}ExecStartPre=/bin/sleep 10\n"),
    );
    machine
        .launch(&[("queue.service", SLEEP), (helper, &text)])
        .await;
    machine.wait_for_active_state(helper, "activating").await;
    machine.load(&[("queue.service", SLEEP)]).await;
    wait_for_activity(&mut machine, helper, Activity::DependencyStopped).await;
    assert_eq!(machine.published_states()[&unit(helper)].crash, "");

    machine.restart_agent().await;
    machine.launch(&[("queue.service", SLEEP)]).await;
    wait_for_activity(&mut machine, helper, Activity::Running).await;
}

#[tokio::test(start_paused = true)]
async fn stop_by_an_administrator_lasts_and_its_dependents_return_with_the_service() {
    let mut machine = TestMachine::start().await;
    // the queue stays active for as long as its slow dependent stops
    let slow = format!("{HELPER}ExecStop=/bin/sleep 5\n");
    let unclean = format!("{HELPER}ExecStop=/bin/false\n");
    let dependents = [
        ("fast.service", HELPER),
        ("slow.service", &slow),
        ("unclean.service", &unclean),
    ];
    let queue = unit("queue.service");
    machine.launch(&[("queue.service", SLEEP)]).await;
    machine.launch(&dependents).await;
    // with After=, an early crash would earn another start
    let crashed = HELPER.replace("After=", "#");
    machine.launch(&[("crashed.service", &crashed)]).await;
    for name in [
        "fast.service",
        "slow.service",
        "unclean.service",
        "crashed.service",
    ] {
        machine.wait_until_running(name).await;
    }
    machine.systemd.crash(&unit("crashed.service"));
    wait_for_activity(&mut machine, "crashed.service", Activity::Failed).await;
    stop_by_hand(&machine, "queue.service").await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    let calls = machine.systemd.calls();
    assert!(machine.systemd.running().is_empty(), "{calls:?}");

    machine.systemd.start(&queue).await.unwrap();
    for (name, _) in dependents {
        wait_for_activity(&mut machine, name, Activity::Running).await;
    }
    wait_for_activity(&mut machine, "crashed.service", Activity::Failed).await;
}

#[tokio::test(start_paused = true)]
async fn unit_at_the_end_of_a_chain_waits_for_its_own_dependency() {
    let mut machine = TestMachine::start().await;
    let top = HELPER.replace("queue", "relay") + "ExecStartPre=/bin/sleep 10\n";
    let below = [("queue.service", SLEEP), ("relay.service", HELPER)];
    machine
        .launch(&[below[0], below[1], ("top.service", &top)])
        .await;
    machine
        .wait_for_active_state("top.service", "activating")
        .await;
    machine.load(&below).await;
    wait_for_activity(&mut machine, "top.service", Activity::DependencyStopped).await;

    // its start would start the relay, which the operator has stopped
    machine.launch(&below[..1]).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(machine.count_calls("start top.service"), 1);
}

#[tokio::test(start_paused = true)]
async fn unit_stays_down_while_the_unit_that_it_requires_is_stopped() {
    let mut machine = TestMachine::start().await;
    let units = [("queue.service", SLEEP), ("queue-helper.service", HELPER)];
    machine.launch(&units).await;
    machine.wait_until_running("queue-helper.service").await;
    machine.load(&[("queue.service", SLEEP)]).await;
    let helper = "queue-helper.service";
    wait_for_activity(&mut machine, helper, Activity::DependencyStopped).await;

    // also when another agent has taken over meanwhile
    machine.restart_agent().await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    let state = &machine.published_states()[&unit(helper)];
    let ending = Ending::DependencyStopped(unit("queue.service"));
    assert_eq!(state.ending, Some(ending));

    machine.launch(&[("queue.service", SLEEP)]).await;
    wait_for_activity(&mut machine, helper, Activity::Running).await;
}

#[tokio::test(start_paused = true)]
async fn unit_that_was_stopped_by_hand_stays_down() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    stop_by_hand(&machine, "web.service").await;
    wait_for_activity(&mut machine, "web.service", Activity::Stopped).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(machine.count_calls("start web.service"), 1);
}

#[tokio::test(start_paused = true)]
async fn unmet_condition_is_neither_a_failure_nor_a_run() {
    let mut machine = TestMachine::start().await;
    let text = format!("[Unit]\nConditionPathExists=/nonexistent/a\n{SLEEP}");
    machine.launch(&[("gpu.service", &text)]).await;
    let state = machine
        .wait_for("gpu.service", |state| state.activity() == Activity::Skipped)
        .await;
    assert_eq!(
        state.unmet_condition(),
        Some("ConditionPathExists=/nonexistent/a")
    );
    assert_eq!((state.problem.as_str(), state.crash.as_str()), ("", ""));
}

#[tokio::test(start_paused = true)]
async fn restarts_by_systemd_are_counted_until_the_next_start() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    // long after the start, too
    tokio::time::sleep(Duration::from_secs(1000)).await;
    for restarts in 1..=2 {
        machine.systemd.crash_and_restart(&unit("web.service"));
        machine
            .wait_for("web.service", |state| state.restarts == restarts)
            .await;
    }
    machine.load(&[("web.service", SLEEP)]).await;
    wait_for_activity(&mut machine, "web.service", Activity::Loaded).await;
    machine.launch(&[("web.service", SLEEP)]).await;
    let state = machine.wait_until_running("web.service").await;
    assert_eq!(state.restarts, 0);
}

#[tokio::test(start_paused = true)]
async fn a_restart_before_the_result_of_the_start_is_counted() {
    let mut machine = TestMachine::start().await;
    let web = unit("web.service");
    machine.launch(&[("web.service", SLEEP)]).await;
    while !machine.systemd.running().contains_key(&web) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    machine.systemd.crash_and_restart(&web);
    machine
        .wait_for("web.service", |state| state.restarts == 1)
        .await;
}

#[tokio::test(start_paused = true)]
async fn units_that_depend_on_each_other_are_replaced_together() {
    let slow = "[Service]\nExecStart=/bin/sleep 100000\nExecStop=/bin/sleep 5\n";
    let mut machine = TestMachine::start().await;
    let units = [("queue.service", slow), ("queue-helper.service", HELPER)];
    machine.launch(&units).await;
    machine.wait_until_running("queue-helper.service").await;
    machine.systemd.clear_calls();

    let new_version = |text: &str| format!("{text}[Service]\nEnvironment=VERSION=2\n");
    let (queue, helper) = (new_version(slow), new_version(HELPER));
    let units = [
        ("queue.service", &*queue),
        ("queue-helper.service", &*helper),
    ];
    machine.launch(&units).await;
    for (name, text) in units {
        let hash = crate::test_machine::file(text).hash();
        let is_new =
            |state: &model::UnitState| state.hash == hash && state.activity() == Activity::Running;
        let state = machine.wait_for(name, is_new).await;
        assert_eq!(state.crash, "", "{name}");
        // a start of the helper would have canceled the stop of the queue
        assert_eq!(machine.count_calls(&format!("stop {name}")), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn unit_that_is_down_starts_again_when_a_client_asks_for_it() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    machine.request_start("web.service", SLEEP, 1).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(machine.count_calls("start web.service"), 1, "it is up");

    stop_by_hand(&machine, "web.service").await;
    wait_for_activity(&mut machine, "web.service", Activity::Stopped).await;
    machine.request_start("web.service", SLEEP, 2).await;
    wait_for_activity(&mut machine, "web.service", Activity::Running).await;
    assert_eq!(machine.count_calls("start web.service"), 2);
}

#[tokio::test(start_paused = true)]
async fn part_of_a_unit_runs_after_an_update_that_fails() {
    let mut machine = TestMachine::start().await;
    let part = format!("[Unit]\nPartOf=vpn.service\n{SLEEP}");
    let service = |command: &str| {
        format!("[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart={command}\n")
    };
    let units = [
        ("vpn.service", &*service("/bin/true")),
        ("vpn-a.service", &*part),
        ("vpn-b.service", HELPER_OF_VPN),
    ];
    machine.launch(&units).await;
    for name in ["vpn-a.service", "vpn-b.service"] {
        machine.wait_until_running(name).await;
    }
    machine.systemd.clear_calls();

    machine
        .launch(&[("vpn.service", &service("/bin/false"))])
        .await;
    wait_for_activity(&mut machine, "vpn.service", Activity::Failed).await;
    wait_for_activity(&mut machine, "vpn-a.service", Activity::Running).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(machine.count_calls("start vpn.service"), 1);
    let state = &machine.published_states()[&unit("vpn-b.service")];
    assert_eq!(state.activity(), Activity::DependencyStopped, "{state:?}");

    machine
        .launch(&[("vpn.service", &service("/bin/true"))])
        .await;
    wait_for_activity(&mut machine, "vpn-b.service", Activity::Running).await;
}

#[tokio::test(start_paused = true)]
async fn job_that_succeeds_while_fleetd_is_down_gets_its_result_from_the_journal() {
    let mut machine = TestMachine::start().await;
    let job = "[Service]\nType=oneshot\nExecStart=/bin/sleep 100\n";
    machine.launch(&[("job.service", job)]).await;
    machine
        .wait_for_active_state("job.service", "activating")
        .await;
    machine.kill_agent().await;
    tokio::time::sleep(Duration::from_secs(101)).await;
    machine.restart_agent().await;
    tokio::time::sleep(Duration::from_secs(600)).await;

    let logs = machine
        .registry
        .run_logs(&[unit("job.service")])
        .await
        .unwrap();
    let runs = logs[&unit("job.service")]
        .values()
        .flat_map(|log| &log.runs);
    let results = Vec::from_iter(runs.map(|run| run.result));
    assert_eq!(results, [model::run::RunResult::Succeeded]);
}
