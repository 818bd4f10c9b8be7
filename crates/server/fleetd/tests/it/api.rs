//! The API on one machine. The files in `tests/api` contain requests and the expected responses.
//!
//! A request consists of its line, headers and body. `GET! /path` shows the headers of the
//! response, too. Commands before a request stand in for the engine and the agents:
//!
//! - `@machine ID ADDRESS [KEY=VALUE]...` registers a machine,
//! - `@schedule UNIT ID` assigns a unit to it,
//! - `@state UNIT ID LOAD ACTIVE SUB CURRENT [starting]` publishes the unit's state,
//! - `@units PREFIX COUNT` submits units,
//! - `@disconnect` ends the membership of the API's machine.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::Api;
use fleetd::machine::VERSION;
use fleetd::sockets;
use model::Change;
use model::{Assignment, DesiredState, Machine, MachineId, UnitState};
use records::{Membership, Registry};
use store::Store;
use tokio_util::sync::CancellationToken;
use unitfile::{Hash, UnitName};

use crate::http::{self, Response};
use crate::scenario;

#[tokio::test]
async fn api_scenarios() {
    for path in scenario::files("tests/api", "txt") {
        let inputs = scenario::inputs(&std::fs::read_to_string(&path).unwrap());
        let mut api = TestApi::new().await;
        let mut outputs = Vec::new();
        for input in &inputs {
            outputs.push(api.run(input).await);
        }
        scenario::check(&path, &scenario::print(&inputs, &outputs));
    }
}

/// An API with its own store.
pub(crate) struct TestApi {
    pub(crate) socket: PathBuf,
    pub(crate) registry: Registry,
    members: BTreeMap<String, Membership>,
    connected: Arc<AtomicBool>,
    closing: CancellationToken,
    _dir: tempfile::TempDir,
    _store: Store,
}

impl Drop for TestApi {
    fn drop(&mut self) {
        self.closing.cancel();
    }
}

impl TestApi {
    pub(crate) async fn new() -> TestApi {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("fleet.sock");
        let store = Store::in_memory().await.unwrap();
        let timeout = Duration::from_secs(5);
        let registry =
            Registry::from_channel(records::Channel::Tonic(store.channel()), "/fleet/", timeout)
                .await
                .unwrap();
        let connected = Arc::new(AtomicBool::new(true));
        let is_connected = connected.clone();
        let is_connected = move || is_connected.load(Ordering::Relaxed);
        let closing = CancellationToken::new();
        let api = Api::new(registry.clone(), 100, is_connected, closing.clone());
        for listener in sockets::listeners(&socket).await.unwrap() {
            tokio::spawn(api.clone().serve(listener));
        }
        let members = BTreeMap::new();
        TestApi {
            socket,
            registry,
            members,
            connected,
            closing,
            _dir: dir,
            _store: store,
        }
    }

    /// Runs the commands and the request of a scenario. Returns the response.
    async fn run(&mut self, input: &str) -> String {
        let lines = input.lines().filter(|line| !line.starts_with('#'));
        let (commands, request): (Vec<&str>, Vec<&str>) =
            lines.partition(|line| line.starts_with('@'));
        for command in commands {
            self.run_command(command).await;
        }
        match request.split_first() {
            Some((line, rest)) => self.request(line, rest).await,
            None => String::new(),
        }
    }

    async fn request(&self, line: &str, rest: &[&str]) -> String {
        let is_header = |line: &&&str| {
            line.split_once(": ")
                .is_some_and(|(name, _)| !name.contains(['{', '"']))
        };
        let headers: Vec<&str> = rest.iter().take_while(is_header).copied().collect();
        let text = rest[headers.len()..].join("\n");
        let body = generated_body(&text).unwrap_or(text);
        let shows_headers = line.contains("! ");
        let line = line.replacen("! ", " ", 1);
        print(
            &http::send(&self.socket, &line, &headers, body.as_bytes()).await,
            shows_headers,
        )
    }

    pub(crate) async fn run_command(&mut self, command: &str) {
        let words: Vec<&str> = command.split_whitespace().collect();
        match &words[..] {
            ["@machine", id, address, metadata @ ..] => self.register(id, address, metadata).await,
            ["@schedule", unit, id] => self.schedule(unit, id).await,
            [
                "@state",
                unit,
                id,
                load,
                active,
                sub,
                current,
                starting @ ..,
            ] => {
                let state = UnitState {
                    load: (*load).into(),
                    active: (*active).into(),
                    sub: (*sub).into(),
                    current_state: current.parse().unwrap(),
                    starting: starting == ["starting"],
                    ..UnitState::running(self.file_hash(&UnitName::parse(unit).unwrap()).await)
                };
                self.publish(unit, id, state).await;
            }
            ["@units", prefix, count] => self.submit(prefix, count.parse().unwrap()).await,
            ["@disconnect"] => self.connected.store(false, Ordering::Relaxed),
            _ => panic!("unknown command {command:?}"),
        }
    }

    async fn register(&mut self, id: &str, address: &str, metadata: &[&str]) {
        let pair = |pair: &&str| {
            pair.split_once('=')
                .map(|(k, v)| (k.to_owned(), v.to_owned()))
        };
        let machine = Machine {
            address: address.to_owned(),
            metadata: metadata.iter().filter_map(pair).collect(),
            version: "1.0.0".into(),
            boot_id: "boot".into(),
            ..Machine::new(MachineId::parse(id).unwrap())
        };
        let membership = self
            .registry
            .join(&machine, Duration::from_secs(60))
            .await
            .unwrap();
        self.members.insert(id.to_owned(), membership);
    }

    async fn schedule(&self, unit: &str, id: &str) {
        let unit = UnitName::parse(unit).unwrap();
        let hash = self.file_hash(&unit).await;
        let change = Change::Assign {
            unit,
            machine: MachineId::parse(id).unwrap(),
            assignment: Assignment {
                hash,
                desired: DesiredState::Launched,
                start_request: 0,
                order: None,
            },
            global: false,
        };
        let leader = self.members.values().next().unwrap();
        let mut leadership = leader.campaign().await.unwrap().unwrap();
        leadership.commit(&[change]).await.unwrap();
    }

    async fn publish(&self, unit: &str, id: &str, state: UnitState) {
        let unit = UnitName::parse(unit).unwrap();
        self.members[id]
            .publish(&[(unit, Some(state))])
            .await
            .unwrap();
    }

    async fn submit(&self, prefix: &str, count: usize) {
        let body = r#"{"options":[{"section":"Service","name":"ExecStart","value":"/bin/true"}]}"#;
        for number in 0..count {
            let line = format!("PUT /fleet/v1/units/{prefix}{number:04}.service");
            let response = http::send(&self.socket, &line, &[JSON], body.as_bytes()).await;
            assert_eq!(response.status, 201);
        }
    }

    async fn file_hash(&self, unit: &UnitName) -> Hash {
        let snapshot = self
            .registry
            .unit_snapshot(std::slice::from_ref(unit))
            .await
            .unwrap();
        snapshot.cluster.units[unit].hash
    }
}

pub(crate) const JSON: &str = "Content-Type: application/json";

/// Generates large bodies from `<5000000 bytes>` and `<unit of 40000 lines>`.
fn generated_body(body: &str) -> Option<String> {
    let words: Vec<&str> = body
        .strip_prefix('<')?
        .strip_suffix('>')?
        .split(' ')
        .collect();
    match words[..] {
        [count, "bytes"] => Some("x".repeat(count.parse().ok()?)),
        ["unit", "of", count, "lines"] => {
            let line = r#"{"section":"Service","name":"Environment","value":"A=B and so on"}"#;
            let options = vec![line; count.parse().ok()?].join(",");
            Some(format!(r#"{{"options":[{options}]}}"#))
        }
        _ => None,
    }
}

fn print(response: &Response, with_headers: bool) -> String {
    let shown = |(name, _): &&(String, String)| !["Date", "Connection"].contains(&name.as_str());
    let mut text = format!("{}\n", response.status);
    for (name, value) in response
        .headers
        .iter()
        .filter(shown)
        .filter(|_| with_headers)
    {
        let value = value.replace(VERSION, "{version}");
        text.push_str(&format!("{name}: {value}\n"));
    }
    text + response.body.trim_end()
}

#[tokio::test]
async fn discovery_document_matches_the_unit_object() {
    let api = TestApi::new().await;
    let response = http::send(&api.socket, "GET /fleet/v1/discovery", &[], b"").await;
    let document: serde_json::Value = serde_json::from_str(&response.body).unwrap();
    assert!(
        response
            .body
            .starts_with("{\n  \"kind\": \"discovery#restDescription\",\n  \"discoveryVersion\"")
    );
    assert!(response.body.ends_with("}\n"));
    let unit = api_types::v1::Unit {
        current_state: "x".into(),
        desired_state: "x".into(),
        machine_id: "x".into(),
        name: "x".into(),
        options: vec![api_types::v1::UnitOption::default()],
    };
    let described = document["schemas"]["Unit"]["properties"]
        .as_object()
        .unwrap();
    let written = serde_json::to_value(unit).unwrap();
    assert!(described.keys().eq(written.as_object().unwrap().keys()));
}

/// Asking why a unit is pending starts the mirror. Lists then come from the mirror, unless it is
/// behind etcd.
#[tokio::test]
async fn lists_are_up_to_date_while_the_mirror_runs() {
    let mut api = TestApi::new().await;
    api.run_command("@units job 1").await;
    for number in 0..50 {
        let response = http::send(
            &api.socket,
            "GET /fleet/v2/units/none.service/why",
            &[],
            b"",
        )
        .await;
        assert_eq!(response.status, 404);
        let unit = format!("new{number}.service");
        let line = format!("PUT /fleet/v1/units/{unit}");
        let body = br#"{"options":[{"section":"Service","name":"ExecStart","value":"/bin/true"}]}"#;
        let put = http::send(&api.socket, &line, &[JSON], body).await;
        assert_eq!(put.status, 201, "{put:?}");
        let list = http::send(&api.socket, "GET /fleet/v1/units", &[], b"").await;
        assert!(list.body.contains(&unit), "{list:?}");
    }
    let operations = api.registry.operations();
    let read = operations.get("reading the registry");
    assert!(read.is_none_or(|read| read.count < 50), "{read:?}");
}
