//! `fleetctl fence test MACHINE`: checks that the other machines could switch a machine off.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use api_types::v2::FenceOutcome;
use clap::Args;
use client::Client;
use terminal::{format, output, table};

use super::exit_code;
use crate::machines;

/// Check how lost machines are switched off
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Options {
    /// Check that the other machines could switch a machine off
    #[command(after_help = TEST_HELP)]
    Test(FenceTest),
}

/// Options of `fence test`.
#[derive(Debug, Args)]
pub(crate) struct FenceTest {
    /// Name, address or ID prefix of the machine
    machine: String,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long)]
    full: bool,
}

const TEST_HELP: &str = "\
Each other machine asks its fence agent (fence_command in fleet.conf) for the state of the machine's
power. Nothing is switched off. The exit code is 1 if an agent fails, or no machine has one.

Example:
  fleetctl fence test web-3";

pub(crate) async fn run(client: &Client, command: &Options) -> anyhow::Result<ExitCode> {
    let Options::Test(FenceTest { machine, full }) = command;
    let failed = || format!("Unable to test the fencing of {machine}");
    let known = client.machine_summaries().await.with_context(failed)?;
    let found =
        machines::select(&known, machine).and_then(|found| found.context("machine does not exist"));
    let id = &found.with_context(failed)?.id;
    let tests = client.test_fence(id).await.with_context(failed)?;
    let name = format::machine_id(id, *full);
    ensure!(
        !tests.is_empty(),
        "Machine {name} does not switch itself off; run the test on another machine"
    );
    let mut rows = Vec::new();
    for test in &tests {
        let result = match test.outcome {
            FenceOutcome::Passed => "passed",
            FenceOutcome::Failed => "failed",
            FenceOutcome::Skipped => continue,
        };
        let from = format::machine_id(&test.machine_id, *full);
        rows.push([from, result.to_owned(), test.message.clone()]);
    }
    ensure!(
        !rows.is_empty(),
        "No machine can switch {name} off; set fence_command in fleet.conf of the others, and restart fleet.service there"
    );
    output::write_stdout(&table::with_header(["FROM", "RESULT", "DETAILS"], rows));
    let has_failed = tests
        .iter()
        .any(|test| test.outcome == FenceOutcome::Failed);
    Ok(exit_code(!has_failed))
}
