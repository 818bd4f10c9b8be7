//! Templates that systemd instantiates for the units of the machine.

use crate::test_machine::{SLEEP, SLOW_STOP, TestMachine, unit};

const ALERT: &str = "[Service]\nType=oneshot\nExecStart=/bin/true\n[Install]\nWantedBy=a.target\n";

async fn wait_for_file(machine: &TestMachine, name: &str, text: Option<&str>) {
    let path = machine.unit_path(name);
    for _ in 0..3000 {
        if std::fs::read_to_string(&path).ok().as_deref() == text {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("{name} is {:?}", std::fs::read_to_string(&path));
}

#[tokio::test(start_paused = true)]
async fn only_the_file_of_a_template_matters() {
    let mut machine = TestMachine::start().await;
    let alert = ALERT.replace("\n[Install]", "\n\n[Install]");
    machine.load(&[("alert@.service", ALERT)]).await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    wait_for_file(&machine, "alert@.service", Some(&alert)).await;
    let next = alert.replace("/bin/true", "/bin/false");
    machine.load(&[("alert@.service", &next)]).await;
    wait_for_file(&machine, "alert@.service", Some(&next)).await;

    machine.restart_agent().await;
    machine.launch(&[("other.service", SLEEP)]).await;
    machine.wait_until_running("other.service").await;
    assert_eq!(machine.systemd.calls(), ["start other.service"]);
    let states = machine.agent.states();
    assert!(!states.contains_key(&unit("alert@.service")), "{states:?}");

    machine.remove(&["alert@.service"]).await;
    wait_for_file(&machine, "alert@.service", None).await;
    while !machine.removals().await.is_empty() {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    assert!(machine.systemd.links().is_empty());
}

/// A unit may fail while it stops, and systemd then needs the template.
#[tokio::test(start_paused = true)]
async fn template_is_removed_after_the_units_that_are_stopping() {
    let mut machine = TestMachine::start().await;
    machine.load(&[("alert@.service", SLEEP)]).await;
    machine.launch(&[("web.service", SLOW_STOP)]).await;
    machine.wait_until_running("web.service").await;
    machine.remove(&["alert@.service", "web.service"]).await;
    machine
        .wait_for_active_state("web.service", "deactivating")
        .await;
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    wait_for_file(&machine, "alert@.service", Some(SLEEP)).await;
    machine.wait_until_absent("web.service").await;
    wait_for_file(&machine, "alert@.service", None).await;
}

#[tokio::test(start_paused = true)]
async fn instances_stop_with_the_last_unit_that_refers_to_their_template() {
    let mut machine = TestMachine::start().await;
    let web = format!("[Unit]\nRequires=worker@1.service\n\n{SLEEP}");
    machine.load(&[("worker@.service", SLEEP)]).await;
    // the fake systemd does not read templates
    std::fs::write(machine.unit_path("worker@1.service"), SLEEP).unwrap();
    machine.launch(&[("web.service", &web)]).await;
    machine.wait_until_up("worker@1.service").await;
    machine.remove(&["worker@.service"]).await;
    wait_for_file(&machine, "worker@.service", None).await;
    assert_eq!(machine.count_calls("stop worker@1.service"), 0);

    machine.load(&[("worker@.service", SLEEP)]).await;
    wait_for_file(&machine, "worker@.service", Some(SLEEP)).await;
    machine.remove(&["worker@.service", "web.service"]).await;
    machine.wait_until_absent("web.service").await;
    wait_for_file(&machine, "worker@.service", None).await;
    while machine.count_calls("stop worker@1.service") == 0 {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn leaving_machine_removes_its_templates() {
    let mut machine = TestMachine::start().await;
    machine.load(&[("alert@.service", SLEEP)]).await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    machine.kill_agent().await;
    let timeout = std::time::Duration::from_secs(60);
    let left = machine
        .agent
        .leave(None, agent::LeaveLimits::within(timeout), |_| {})
        .await
        .unwrap();
    assert!(left.is_empty(), "{left:?}");
    wait_for_file(&machine, "alert@.service", None).await;
    assert_eq!(machine.count_calls("stop alert@.service"), 0);
}
