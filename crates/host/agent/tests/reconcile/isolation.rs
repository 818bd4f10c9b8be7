//! A machine boots while it cannot reach the cluster's records.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use model::UnitState;

use crate::test_machine::{SLEEP, TestMachine, file, unit};

fn with_option(option: &str) -> String {
    format!("{SLEEP}[X-Fleet]\n{option}\n")
}

/// Returns a machine that runs units of each kind, and has saved its schedule.
async fn machine_with_units() -> TestMachine {
    let mut machine = TestMachine::start().await;
    let fenced = format!("{}Fence=yes\n", with_option("Sticky=yes"));
    machine
        .launch(&[
            ("global.service", &with_option("Global=yes")),
            ("sticky.service", &with_option("Sticky=yes")),
            ("fenced.service", &fenced),
            ("web.service", SLEEP),
        ])
        .await;
    machine
        .load(&[("stopped.service", &with_option("Sticky=yes"))])
        .await;
    for name in [
        "global.service",
        "sticky.service",
        "fenced.service",
        "web.service",
    ] {
        machine.wait_until_running(name).await;
    }
    machine
        .wait_for_active_state("stopped.service", "inactive")
        .await;
    wait_until_saved().await;
    machine
}

async fn wait_until_saved() {
    tokio::time::sleep(Duration::from_secs(3)).await;
}

fn running(machine: &TestMachine) -> Vec<String> {
    let running = machine.systemd.running();
    running.keys().map(ToString::to_string).collect()
}

const ONLY_HERE: [&str; 2] = ["global.service", "sticky.service"];

#[tokio::test(start_paused = true)]
async fn only_units_that_can_run_nowhere_else_start() {
    let mut machine = machine_with_units().await;
    machine.boot_alone().await;
    assert_eq!(running(&machine), ONLY_HERE);
    let before = machine.systemd.running();

    // a restart of fleetd starts none again
    machine.systemd.clear_calls();
    let id = machine.memberships.borrow().machine.id.clone();
    machine.agent.start_isolated(&id).await.unwrap();
    assert!(machine.systemd.calls().is_empty());

    // the cluster is back
    machine.rejoin().await;
    machine.confirm_schedule().await;
    machine.start_agent();
    machine.wait_until_up("web.service").await;
    let after = machine.systemd.running();
    for name in ONLY_HERE.map(unit) {
        assert_eq!(after[&name], before[&name]);
    }
}

/// Leaving in order removes the unit files.
#[tokio::test(start_paused = true)]
async fn units_start_after_an_orderly_shutdown() {
    let mut machine = machine_with_units().await;
    machine.kill_agent().await;
    let left = machine.agent.leave(
        None,
        agent::LeaveLimits::within(Duration::from_secs(90)),
        |_| (),
    );
    assert!(left.await.unwrap().is_empty());
    assert!(!machine.unit_path("global.service").exists());
    machine.boot_alone().await;
    assert_eq!(running(&machine), ONLY_HERE);
}

#[tokio::test(start_paused = true)]
async fn units_that_have_left_the_machine_do_not_start() {
    let mut machine = machine_with_units().await;
    machine.remove(&["sticky.service"]).await;
    machine.wait_until_absent("sticky.service").await;
    wait_until_saved().await;
    machine.boot_alone().await;
    assert_eq!(running(&machine), ["global.service"]);
}

#[tokio::test(start_paused = true)]
async fn a_sticky_unit_that_still_runs_on_its_previous_machine_does_not_start() {
    let mut machine = machine_with_units().await;
    let other = machine.join_other_machine().await;
    let text = with_option("Sticky=yes");
    let state = UnitState::running(file(&text).hash());
    let states = [(unit("moved.service"), Some(state))];
    other.publish(&states).await.unwrap();
    machine.launch(&[("moved.service", &text)]).await;
    machine
        .wait_for("moved.service", |state| !state.problem.is_empty())
        .await;
    wait_until_saved().await;
    machine.boot_alone().await;
    assert_eq!(running(&machine), ONLY_HERE);
}

/// Returns a machine that has started `sticky.service` alone, and whose schedule no longer has it.
async fn machine_with_unassigned_unit() -> TestMachine {
    let mut machine = machine_with_units().await;
    machine.boot_alone().await;
    machine.rejoin().await;
    machine.lose_assignment("sticky.service").await;
    machine
}

/// A machine that has left gets no order when one of its units is destroyed.
#[tokio::test(start_paused = true)]
async fn a_unit_that_started_alone_is_removed_if_the_schedule_lacks_it() {
    let mut machine = machine_with_unassigned_unit().await;
    machine.confirm_schedule().await;
    machine.start_agent();
    wait_until_saved().await;
    let others = ["fenced.service", "global.service", "web.service"];
    assert_eq!(running(&machine), others);
    assert!(!machine.unit_path("sticky.service").exists());

    // the schedule had this one, so it is an ordinary unit again
    machine.lose_assignment("global.service").await;
    machine.restart_agent().await;
    wait_until_saved().await;
    assert_eq!(running(&machine), others);
}

#[tokio::test(start_paused = true)]
async fn a_unit_that_started_alone_survives_the_loss_of_its_records() {
    let mut machine = machine_with_unassigned_unit().await;
    machine.roll_back_etcd().await;
    machine.start_agent();
    machine.begin_epoch().await;
    machine.wait_until_up("web.service").await;
    wait_until_saved().await;
    assert!(running(&machine).contains(&"sticky.service".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_unit_that_was_left_behind_is_removed_if_the_schedule_lacks_it() {
    let mut machine = machine_with_units().await;
    machine.kill_agent().await;
    machine.systemd.set_unreachable(true);
    let limits = agent::LeaveLimits::within(Duration::from_secs(90));
    let left = machine.agent.leave(None, limits, |_| ()).await.unwrap();
    assert!(left.contains("web.service"));

    machine.systemd.set_unreachable(false);
    machine.lose_assignment("web.service").await;
    machine.restart_agent().await;
    wait_until_saved().await;
    assert!(!running(&machine).contains(&"web.service".to_owned()));
    assert!(running(&machine).contains(&"sticky.service".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn damaged_or_foreign_schedule_starts_nothing() {
    let mut machine = machine_with_units().await;
    machine.kill_agent().await;
    let path = machine.directories.receipts.join(".fleet-schedule");
    let content = fs::read_to_string(&path).unwrap();
    assert_eq!(
        fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );

    fs::write(&path, &content[..content.len() / 2]).unwrap();
    machine.boot_alone().await;
    assert!(running(&machine).is_empty());

    fs::write(&path, content.replace("\"m1\"", "\"m2\"")).unwrap();
    machine.boot_alone().await;
    assert!(running(&machine).is_empty());

    fs::write(&path, &content).unwrap();
    fs::set_permissions(&path, PermissionsExt::from_mode(0o666)).unwrap();
    machine.boot_alone().await;
    assert!(running(&machine).is_empty());

    // one damaged entry
    fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
    fs::write(&path, content.replacen("Global=yes", "Global=yep", 1)).unwrap();
    machine.boot_alone().await;
    assert_eq!(running(&machine), ["sticky.service"]);
}
