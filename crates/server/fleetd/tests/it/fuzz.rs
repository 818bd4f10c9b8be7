//! Sends nearly valid request bodies. The API must answer all of them.
//!
//! `FUZZ_INPUTS=1000000 cargo test -p fleetd fuzz` runs longer; `testkit::fuzz` describes the
//! variables.

use std::time::Duration;

use api::Api;
use api_types::v1;
use fleetd::sockets;
use model::{Machine, MachineId};
use records::{Membership, Registry};
use store::Store;
use tempfile::TempDir;
use testkit::Rng;
use testkit::fuzz::{self, mutated, words};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use unitfile::UnitFile;

use crate::http;

/// Requests and valid bodies, which are mutated.
const REQUESTS: [(&str, &[&str]); 6] = [
    (
        "PUT /fleet/v1/units/app@7.service",
        &[
            r#"{"desiredState":"launched","name":"app@7.service","options":[{"section":"Service","name":"ExecStart","value":"/bin/true"},{"section":"X-Fleet","name":"MachineOf","value":"db.service"}]}"#,
        ],
    ),
    (
        "PUT /fleet/v2/units",
        &[
            r#"{"units":[{"name":"a.service","desiredState":"loaded","machineID":"aaa","options":[{"section":"Service","name":"ExecStart","value":"/bin/true"}]},{"name":"b@.service","options":[{"section":"X-Fleet","name":"Sticky","value":"yes"}]}]}"#,
        ],
    ),
    (
        "POST /fleet/v2/simulate",
        &[
            r#"{"lose":["aaa"],"drain":["aaa"],"sticky":true,"add":3,"like":"aaa"}"#,
            r#"{"units":[{"name":"a.service","desiredState":"launched","options":[{"section":"X-Fleet","name":"Replaces","value":"*"}]}]}"#,
        ],
    ),
    (
        "PATCH /fleet/v1/machines",
        &[
            r#"[{"op":"add","path":"/aaa/metadata/zone","value":"a"},{"op":"remove","path":"/aaa/metadata/disk"},{"op":"replace","path":"/aaa/metadata/disk","value":{"value":"ssd"}}]"#,
        ],
    ),
    (
        "PUT /fleet/v2/machines/aaa/cordon",
        &[r#"{"reason":"disk is slow","drain":1,"sticky":true,"grace":600}"#],
    ),
    (
        "PUT /fleet/v2/units/app@7.service/machine",
        &[r#"{"machineID":"aaa"}"#],
    ),
];

/// Pieces of JSON.
const WORDS: [&str; 40] = [
    "{",
    "}",
    "[",
    "]",
    ",",
    ":",
    "\"",
    "\\",
    "\\u0000",
    "\\ud800",
    "\\n",
    "null",
    "true",
    "0",
    "-1",
    "4294967295",
    "18446744073709551616",
    "1e999",
    "\"\"",
    "{}",
    "[]",
    "{},",
    "[],",
    "{\"a\":0},",
    "\"name\":",
    "\"NAME\":",
    "\"section\":",
    "\"value\":",
    "\"options\":",
    "\"units\":",
    "\"desiredState\":",
    "\"launched\"",
    "\"inactive\"",
    "\"machineID\":",
    "\"aaa\"",
    "\"X-Fleet\"",
    "\"add\":",
    "\"like\":",
    "é",
    "\u{2028}",
];

/// Number of inputs after which a new store is used: the store keeps its history in memory.
const INPUTS_PER_STORE: usize = 200;

/// An API with its own store and one machine.
struct TestApi {
    directory: TempDir,
    closing: CancellationToken,
    _member: Membership,
    _store: Store,
}

impl Drop for TestApi {
    fn drop(&mut self) {
        self.closing.cancel();
    }
}

impl TestApi {
    async fn new() -> TestApi {
        let store = Store::in_memory().await.unwrap();
        let channel = records::Channel::Tonic(store.channel());
        let registry = Registry::from_channel(channel, "/fleet/", Duration::from_secs(5));
        let registry = registry.await.unwrap();
        let machine = Machine {
            address: "10.0.0.1".into(),
            version: "1.0.0".into(),
            boot_id: "boot".into(),
            ..Machine::new(MachineId::parse("aaa").unwrap())
        };
        let member = registry.join(&machine, Duration::from_secs(3600)).await;
        let (directory, closing) = (tempfile::tempdir().unwrap(), CancellationToken::new());
        let server = Api::new(registry, 100, || true, closing.clone());
        let socket = directory.path().join("fleet.sock");
        for listener in sockets::listeners(&socket).await.unwrap() {
            tokio::spawn(server.clone().serve(listener));
        }
        TestApi {
            directory,
            closing,
            _member: member.unwrap(),
            _store: store,
        }
    }

    async fn send(&self, line: &str, body: &[u8]) {
        let socket = self.directory.path().join("fleet.sock");
        let headers = ["Content-Type: application/json"];
        let response = http::send(&socket, line, &headers, body).await;
        assert!(
            (200..500).contains(&response.status),
            "{line}: {response:?}"
        );
        let is_error = response.body.starts_with(r#"{"error":{"code":4"#);
        assert_eq!(is_error, response.status >= 400, "{line}: {response:?}");
        let mut names = response.headers.iter().map(|(name, _)| name.as_str());
        assert!(names.any(|name| name == "Server"), "{line}: {response:?}");
    }
}

#[test]
fn bodies() {
    testkit::in_own_process(send_bodies);
}

fn send_bodies() {
    let runtime = Runtime::new().unwrap();
    let mut api = runtime.block_on(TestApi::new());
    let mut count = 0;
    fuzz::run(400, move |random| {
        count += 1;
        if count % INPUTS_PER_STORE == 0 {
            api = runtime.block_on(TestApi::new());
        }
        let (line, body) = request(random);
        runtime.block_on(api.send(line, &body));
    });
}

/// Returns a mutated body, or a well-formed one with a mutated unit file.
fn request(random: &mut Rng) -> (&'static str, Vec<u8>) {
    let (line, samples) = REQUESTS[random.below(REQUESTS.len())];
    if random.below(2) == 0 {
        return (line, mutated(random, samples, &WORDS, 5 << 20));
    }
    let text = mutated(random, &words::UNIT_FILES, &words::WORDS, 1 << 20);
    let file = UnitFile::parse(&text).unwrap_or_default();
    let options = file.options().iter().map(|option| v1::UnitOption {
        section: option.section.clone(),
        name: option.name.clone(),
        value: option.value.clone(),
    });
    let unit = v1::Unit {
        desired_state: "launched".to_owned(),
        options: options.collect(),
        ..v1::Unit::default()
    };
    let line = "PUT /fleet/v1/units/app@7.service";
    (line, serde_json::to_vec(&unit).unwrap())
}
