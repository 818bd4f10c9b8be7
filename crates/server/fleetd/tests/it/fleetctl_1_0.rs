//! Commands of fleetctl 1.0, request by request.

use std::time::Duration;

use api_types::v1;
use tokio::time::{Instant, sleep};

use crate::api::JSON;
use crate::http;
use crate::test_cluster::{TestCluster, TestMachine};

const USER_AGENT: &str = "User-Agent: google-api-go-client/0.5";

/// The interval at which fleetctl 1.0 polls.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

async fn unit(machine: &TestMachine, name: &str) -> v1::Unit {
    let line = format!("GET /fleet/v1/units/{name}?alt=json");
    let response = http::send(&machine.socket(), &line, &[USER_AGENT], b"").await;
    serde_json::from_str(&response.body).unwrap()
}

async fn set_desired_state(machine: &TestMachine, name: &str, desired: &str) {
    let line = format!("PUT /fleet/v1/units/{name}?alt=json");
    let body = format!(r#"{{"desiredState":"{desired}","name":"{name}"}}"#);
    let response = http::send(
        &machine.socket(),
        &line,
        &[USER_AGENT, JSON],
        body.as_bytes(),
    )
    .await;
    assert_eq!(response.status, 204, "{response:?}");
}

/// Waits for a current state like fleetctl 1.0, which polls for the first time after one interval.
async fn wait_for_state(machine: &TestMachine, name: &str, state: &str) {
    let started = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        if unit(machine, name).await.current_state == state {
            return;
        }
        assert!(
            started.elapsed() < POLL_INTERVAL * 8,
            "timed out waiting for {state}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn restart_stops_and_starts_a_unit() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    for _ in 0..3 {
        a.systemd.clear_calls();
        assert_eq!(unit(&a, "web.service").await.current_state, "launched");
        set_desired_state(&a, "web.service", "loaded").await;
        wait_for_state(&a, "web.service", "launched").await;
        set_desired_state(&a, "web.service", "launched").await;
        wait_for_state(&a, "web.service", "launched").await;
        let calls = a.systemd.calls();
        assert_eq!(calls, ["stop web.service", "start web.service"]);
        assert!(a.runs("web.service"));
    }
}

/// The first poll arrives late.
#[tokio::test(start_paused = true)]
async fn restart_works_on_a_slow_connection() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    set_desired_state(&a, "web.service", "loaded").await;
    sleep(Duration::from_secs(3)).await;
    wait_for_state(&a, "web.service", "launched").await;
    assert!(!a.runs("web.service"));
}

#[tokio::test(start_paused = true)]
async fn stop_start_unload_and_load_complete() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    for state in [
        "loaded", "launched", "loaded", "inactive", "loaded", "launched", "inactive", "launched",
    ] {
        set_desired_state(&a, "web.service", state).await;
        wait_for_state(&a, "web.service", state).await;
        assert_eq!(a.runs("web.service"), state == "launched");
    }
}

/// Only fleetctl 1.0 needs the outdated state.
#[tokio::test(start_paused = true)]
async fn other_clients_see_the_real_state() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    set_desired_state(&a, "web.service", "loaded").await;
    while a.runs("web.service") {
        sleep(Duration::from_millis(1)).await;
    }
    sleep(Duration::from_millis(100)).await;
    let response = a.get("/fleet/v1/units/web.service").await;
    assert!(
        response.body.contains(r#""currentState":"loaded""#),
        "{response:?}"
    );
}

/// fleet 1.0 calls a unit `launched` whose start was refused. `start` then finds out that it is not
/// active.
#[tokio::test(start_paused = true)]
async fn commands_complete_for_units_that_cannot_start() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    // the machine's own unit
    std::fs::write(a.dir.path().join("units/own.service"), "[Service]\n").unwrap();
    a.launch("own.service", "").await;
    // without a command, systemd rejects the file
    a.launch_service("rejected.service", "ExecStart=", "").await;
    for name in ["own.service", "rejected.service"] {
        wait_for_state(&a, name, "launched").await;
        // restart
        set_desired_state(&a, name, "loaded").await;
        wait_for_state(&a, name, "launched").await;
        set_desired_state(&a, name, "launched").await;
        wait_for_state(&a, name, "launched").await;
        // stop, unload
        for state in ["loaded", "inactive"] {
            set_desired_state(&a, name, state).await;
            wait_for_state(&a, name, state).await;
        }
        assert!(!a.runs(name));
    }
}
