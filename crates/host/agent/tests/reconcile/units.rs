//! Units that are started, changed, stopped and removed.

use model::DesiredState;

use crate::test_machine::{SLEEP, TestMachine, file, unit};

#[tokio::test(start_paused = true)]
async fn unit_is_started_stopped_and_destroyed() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    let state = machine.wait_until_running("web.service").await;
    assert_eq!(
        (state.load.as_str(), state.sub.as_str()),
        ("loaded", "running")
    );
    assert_eq!(
        (state.hash, state.problem.as_str()),
        (file(SLEEP).hash(), "")
    );
    machine.load(&[("web.service", SLEEP)]).await;
    let state = machine
        .wait_for_active_state("web.service", "inactive")
        .await;
    assert_eq!(state.current_state, DesiredState::Loaded);
    assert!(machine.unit_path("web.service").exists());
    machine.remove(&["web.service"]).await;
    machine.wait_until_absent("web.service").await;
    assert!(!machine.unit_path("web.service").exists());
    assert_eq!(
        machine.systemd.calls(),
        [
            "start web.service",
            "stop web.service",
            "disable web.service"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn loaded_unit_is_published_and_not_started() {
    let mut machine = TestMachine::start().await;
    machine.load(&[("web.service", SLEEP)]).await;
    let state = machine
        .wait_for_active_state("web.service", "inactive")
        .await;
    assert_eq!(
        (state.load.as_str(), state.current_state),
        ("loaded", DesiredState::Loaded)
    );
    assert!(
        machine.systemd.calls().is_empty(),
        "{:?}",
        machine.systemd.calls()
    );
}

#[tokio::test(start_paused = true)]
async fn changed_unit_is_stopped_and_started_with_its_new_file() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    let other = SLEEP.replace("100000", "200000");
    machine.launch(&[("web.service", &other)]).await;
    machine
        .wait_for("web.service", |state| {
            state.hash == file(&other).hash() && state.active == "active"
        })
        .await;
    assert_eq!(
        machine.systemd.running_text(&unit("web.service")).as_ref(),
        Some(&other)
    );
    assert_eq!(
        machine.systemd.calls(),
        ["start web.service", "stop web.service", "start web.service"]
    );
}

#[tokio::test(start_paused = true)]
async fn hundred_new_units_need_no_reload_and_hundred_changed_ones_need_one() {
    let mut machine = TestMachine::start().await;
    let sockets: Vec<(String, String)> = (0..100)
        .map(|n| {
            (
                format!("s{n}.socket"),
                format!("[Socket]\nListenStream={n}\n"),
            )
        })
        .collect();
    let services = |text: &str| -> Vec<(String, String)> {
        (0..100)
            .map(|n| (format!("s{n}.service"), text.to_owned()))
            .collect()
    };
    machine.load(&borrowed(&services(SLEEP))).await;
    for (name, _) in &services(SLEEP) {
        machine.wait_for_active_state(name, "inactive").await;
    }
    machine.launch(&borrowed(&sockets)).await;
    for (name, _) in &sockets {
        machine.wait_until_running(name).await;
    }
    assert_eq!(
        (machine.count_calls("start"), machine.count_calls("reload")),
        (100, 0)
    );

    // the sockets keep their services in memory, with the old text
    let other = SLEEP.replace("100000", "200000");
    machine.load(&borrowed(&services(&other))).await;
    for n in 0..100 {
        machine
            .wait_for(&format!("s{n}.service"), |state| {
                state.hash == file(&other).hash()
            })
            .await;
    }
    assert!(
        (1..=2).contains(&machine.count_calls("reload")),
        "{} reloads",
        machine.count_calls("reload")
    );
}

#[tokio::test(start_paused = true)]
async fn removed_service_cannot_be_started_by_its_socket() {
    let mut machine = TestMachine::start().await;
    let socket = "[Socket]\nListenStream=1\n";
    machine
        .launch(&[("web.socket", socket), ("web.service", SLEEP)])
        .await;
    machine.wait_until_running("web.socket").await;
    machine.wait_until_running("web.service").await;
    machine.remove(&["web.service"]).await;
    machine.wait_until_absent("web.service").await;
    assert_eq!(
        machine.count_calls("reload"),
        1,
        "systemd still had the service in memory"
    );

    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    machine.systemd.clear_calls();
    machine.remove(&["web.service", "web.socket"]).await;
    machine.wait_until_absent("web.service").await;
    assert_eq!(
        machine.systemd.calls()[..2],
        ["stop web.socket", "stop web.service"]
    );
}

#[tokio::test(start_paused = true)]
async fn install_links_exist_as_long_as_the_unit() {
    let mut machine = TestMachine::start().await;
    let text = format!("{SLEEP}\n[Install]\nWantedBy=multi-user.target\n");
    machine.launch(&[("web.service", &text)]).await;
    machine.wait_until_running("web.service").await;
    assert_eq!(machine.systemd.links().len(), 1);
    machine.remove(&["web.service"]).await;
    machine.wait_until_absent("web.service").await;
    assert!(machine.systemd.links().is_empty());
}

#[tokio::test(start_paused = true)]
async fn crash_is_published_and_left_to_systemd() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    machine.systemd.crash(&unit("web.service"));
    machine.wait_for_active_state("web.service", "failed").await;
    assert_eq!(machine.count_calls("start"), 1);
}

fn borrowed(units: &[(String, String)]) -> Vec<(&str, &str)> {
    units
        .iter()
        .map(|(name, text)| (name.as_str(), text.as_str()))
        .collect()
}
