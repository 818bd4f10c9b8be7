//! Plays the scenarios in `scenarios/`: lines that change a cluster, `----`, and what they print.
//!
//! `UPDATE=1 cargo test -p operations` rewrites the output; the diff is the review.
#![allow(clippy::unwrap_used)]

mod support;

use testkit::scenario::play;

use crate::support::deployments::TestDeployments;
use crate::support::maintenance::TestMaintenance;
use crate::support::operations::TestOperations;
use crate::support::rollouts::TestRollouts;

#[test]
fn rollouts_match_scenarios() {
    play("tests/scenarios/rollouts", || {
        let mut rollouts = TestRollouts::default();
        move |line: &str| rollouts.line(line)
    });
}

#[test]
fn maintenance_matches_scenarios() {
    play("tests/scenarios/maintenance", || {
        let mut maintenance = TestMaintenance::default();
        move |line: &str| maintenance.line(line)
    });
}

#[test]
fn operations_match_scenarios() {
    play("tests/scenarios/operations", || {
        let mut operations = TestOperations::default();
        move |line: &str| operations.line(line)
    });
}

#[test]
fn deployments_match_scenarios() {
    play("tests/scenarios/deployments", || {
        let mut deployments = TestDeployments::default();
        move |line: &str| deployments.line(line)
    });
}
