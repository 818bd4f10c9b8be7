//! Plays the transcripts in `tests/cli`: commands with their output and exit codes.
//!
//! `UPDATE=1 cargo test -p fleetctl --test cli` rewrites them; review the diff.
//! `support::transcript` describes the format.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;

use testkit::scenario;

use crate::support::server::ApiVersion;
use crate::support::transcript::{TestEnvironment, Transcript};

/// How many transcripts are played at once. Most of them wait; with too many on a busy machine,
/// requests exceed their time limits.
const MAX_PARALLEL: usize = 6;

#[test]
fn transcripts() {
    let transcripts = transcripts_with_versions();
    assert!(!transcripts.is_empty(), "there are no transcripts");
    let queue = Mutex::new(transcripts.iter());
    let next = || queue.lock().unwrap().next();
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..MAX_PARALLEL {
            scope.spawn(|| {
                while let Some((path, version)) = next() {
                    let failure = check(path, *version);
                    failures.lock().unwrap().extend(failure);
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
fn the_wait_ends_when_the_server_stays_unreachable() {
    let environment = TestEnvironment::new(ApiVersion::V2);
    environment.execute("machine 1f8dd9641d1b4f9d8c0b3b6a5e4f3a2b 10.99.0.11");
    environment.write_file(
        "never.service",
        "[Service]\nType=oneshot\nExecStart=/bin/sleep infinity\n",
    );
    let mut fleetctl = environment
        .command("fleetctl start never")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // the first output says that the unit was submitted
    fleetctl
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0])
        .unwrap();
    environment.stop_server();
    let output = fleetctl.wait_with_output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    // the first attempt may reach the socket before it is closed
    assert!(
        stderr.contains("Connection lost; trying to reconnect for 10s: "),
        "{stderr}"
    );
    assert!(
        stderr.ends_with("or select another server with --cluster or --endpoint\n"),
        "{stderr}"
    );
}

/// Every transcript, once for each API version that it names.
fn transcripts_with_versions() -> Vec<(PathBuf, ApiVersion)> {
    let mut transcripts = Vec::new();
    for path in scenario::files("tests/cli", "txt") {
        let transcript = Transcript::parse(&std::fs::read_to_string(&path).unwrap());
        if !transcript.can_be_played() {
            continue;
        }
        for version in transcript.versions() {
            transcripts.push((path.clone(), version));
        }
    }
    transcripts
}

/// Plays a transcript. Returns a message if the output differs from the file.
fn check(path: &Path, version: ApiVersion) -> Option<String> {
    let expected = std::fs::read_to_string(path).unwrap();
    let actual = Transcript::parse(&expected).play(version);
    let difference = scenario::compare(path, &actual).err()?;
    Some(format!("API {version:?}: {difference}"))
}
