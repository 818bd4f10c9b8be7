//! `POST /fleet/v2/watch`: the status of units while they change.

use std::time::Duration;

use api_types::v2::UnitStatus;
use model::DesiredState;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;

use crate::api::{JSON, TestApi};
use crate::http;

const OPTIONS: &str = r#"{"desiredState":"launched","options":[{"section":"Service","name":"ExecStart","value":"/bin/true"}]}"#;

/// A client that watches units.
struct Watcher(Lines<BufReader<UnixStream>>);

impl Watcher {
    async fn connect(api: &TestApi, units: &[&str]) -> Watcher {
        let mut stream = UnixStream::connect(&api.socket).await.unwrap();
        let body = serde_json::json!({ "units": units }).to_string();
        let length = body.len();
        let head = "POST /fleet/v2/watch HTTP/1.1\r\nHost: fleet";
        let request = format!("{head}\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).await.unwrap();
        Watcher(BufReader::new(stream).lines())
    }

    /// Waits for the next status. Skips all lines that are not JSON objects: the head, chunk sizes
    /// and heartbeats.
    async fn next(&mut self) -> UnitStatus {
        let line = async {
            loop {
                let line = self
                    .0
                    .next_line()
                    .await
                    .unwrap()
                    .expect("the stream has ended");
                if line.starts_with('{') {
                    return serde_json::from_str(&line).unwrap();
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(120), line)
            .await
            .expect("no status received")
    }
}

async fn put(api: &TestApi, unit: &str, body: &str) {
    let line = format!("PUT /fleet/v1/units/{unit}");
    let response = http::send(&api.socket, &line, &[JSON], body.as_bytes()).await;
    assert!(response.status < 300, "{response:?}");
}

#[tokio::test]
async fn watch_reports_every_change_of_its_units_only() {
    let mut api = TestApi::new().await;
    put(&api, "other.service", OPTIONS).await;
    let mut watcher = Watcher::connect(&api, &["a.service", "no-name"]).await;
    let first = watcher.next().await;
    assert_eq!((first.name.as_str(), first.exists), ("a.service", false));
    let invalid = watcher.next().await;
    assert_eq!((invalid.name.as_str(), invalid.exists), ("no-name", false));

    put(&api, "a.service", OPTIONS).await;
    let created = watcher.next().await;
    assert!(created.exists && created.machine_id.is_empty());
    assert_eq!(
        (created.desired_state.known(), created.scheduled_machines),
        (Some(DesiredState::Launched), 0)
    );
    assert_eq!(created.pending_reason, "no leader is elected");

    api.run_command("@machine m1 10.0.0.1").await;
    api.run_command("@schedule a.service m1").await;
    let mut scheduled = watcher.next().await;
    // the new leader may cause a status of its own
    while scheduled.machine_id.is_empty() {
        scheduled = watcher.next().await;
    }
    assert_eq!(
        (scheduled.primary_ip.as_str(), scheduled.scheduled_machines),
        ("10.0.0.1", 1)
    );
    assert_eq!(
        (
            scheduled.pending_reason.as_str(),
            scheduled.current_state.known()
        ),
        ("", Some(DesiredState::Inactive))
    );

    put(&api, "other.service", r#"{"desiredState":"loaded"}"#).await;
    api.run_command("@state a.service m1 loaded inactive dead launched starting")
        .await;
    let starting = watcher.next().await;
    assert_eq!(starting.current_state, DesiredState::Launched);
    assert!(starting.states[0].starting);

    api.run_command("@state a.service m1 loaded active running launched")
        .await;
    let running = watcher.next().await;
    assert_eq!(running.name, "a.service");
    assert_eq!(running.current_state, DesiredState::Launched);
    assert_eq!(
        (
            running.states[0].machine_id.as_str(),
            running.states[0].active.as_str()
        ),
        ("m1", "active")
    );
    assert_eq!(running.states[0].hash, running.hash);
    assert!(!running.states[0].starting);

    let response = http::send(&api.socket, "DELETE /fleet/v1/units/a.service", &[], b"").await;
    assert_eq!(response.status, 204);
    assert!(!watcher.next().await.exists);
}

#[tokio::test]
async fn pending_unit_has_a_reason() {
    let mut api = TestApi::new().await;
    api.run_command("@machine m1 10.0.0.1 region=us").await;
    put(&api, "x.service", OPTIONS).await;
    // scheduling it makes m1 the leader
    api.run_command("@schedule x.service m1").await;
    let unit = r#"{"desiredState":"launched","options":[{"section":"X-Fleet","name":"MachineMetadata","value":"region=eu"}]}"#;
    put(&api, "eu.service", unit).await;
    let status = Watcher::connect(&api, &["eu.service"]).await.next().await;
    assert!(status.pending_reason.contains("region=eu"), "{status:?}");
}

#[tokio::test]
async fn global_unit_is_scheduled_to_every_feasible_machine() {
    let mut api = TestApi::new().await;
    api.run_command("@machine m1 10.0.0.1 region=eu").await;
    api.run_command("@machine m2 10.0.0.2 region=eu").await;
    api.run_command("@machine m3 10.0.0.3 region=us").await;
    let unit = r#"{"desiredState":"launched","options":[{"section":"X-Fleet","name":"Global","value":"true"},{"section":"X-Fleet","name":"MachineMetadata","value":"region=eu"}]}"#;
    put(&api, "g.service", unit).await;
    let status = Watcher::connect(&api, &["g.service"]).await.next().await;
    assert!(status.global && status.current_state.is_absent());
    assert_eq!(status.scheduled_machines, 2);
}
