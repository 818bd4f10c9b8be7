//! Plays the scenarios in `scenarios/`: lines that change a cluster, `----`, and what they print.
//!
//! `UPDATE=1 cargo test -p scheduler` rewrites the output; the diff is the review.
// the crate does no I/O, its scenarios are files
#![allow(clippy::disallowed_methods)]

use std::fs;
use std::path::Path;

use testkit::scenario::play;

use crate::support::events::EventLog;
use test_cluster::TestCluster;

#[test]
fn plans_match_scenarios() {
    play("tests/scenarios/plan", || {
        let mut cluster = TestCluster::default();
        move |line: &str| cluster.line(line)
    });
}

#[test]
fn events_match_scenarios() {
    play("tests/scenarios/events", || {
        let mut event_log = EventLog::default();
        move |line: &str| event_log.line(line)
    });
}

#[test]
fn readme_quotes_its_scenario() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let readme = fs::read_to_string(root.join("README.md")).unwrap();
    let scenario = fs::read_to_string(root.join("tests/scenarios/plan/readme.txt")).unwrap();
    assert!(readme.contains(&scenario));
}
