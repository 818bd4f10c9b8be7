//! `fleetctl cluster check`: tries the paths between the machines.

use anyhow::{Context, ensure};
use api_types::v2::PathCheck;
use clap::Args;
use client::Client;
use terminal::{output, table};

use crate::args::OutputFormat;

/// Test the connections between the machines, and list the public ports of units
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
}

const HELP: &str = "\
The machines connect to each other: to the cluster's port, to the TCP ports of running units, and
with large packets to a port of the range for Port=NAME:auto. Each blocked path is named, with the
command that opens it; the exit code is then 1. Needs the role admin.

Example:
  fleetctl cluster check";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let check = client
        .check_paths()
        .await
        .context("Unable to check the cluster")?;
    output::print(&match options.output {
        OutputFormat::Json => serde_json::to_string_pretty(&check)?,
        OutputFormat::Text => describe(&check),
    });
    ensure!(
        check.problems.is_empty(),
        "Not all paths between the machines work"
    );
    Ok(())
}

fn describe(check: &PathCheck) -> String {
    let problems = check
        .problems
        .iter()
        .map(|problem| format!("{}\n  {}\n", problem.message, problem.remedy));
    let mut text = match (check.problems.len(), check.paths) {
        (0, 0) => "The cluster has one machine, and no path to try\n".to_owned(),
        (0, paths) => format!("All {paths} paths between the machines work\n"),
        _ => problems.collect(),
    };
    if !check.public_ports.is_empty() {
        let rows = check.public_ports.iter().map(|port| {
            [
                port.unit.clone(),
                port.machine.clone(),
                port.address.to_string(),
            ]
        });
        text += "\nOpen on a public address, unless a firewall admits only the machines:\n";
        text += &table::with_header(["UNIT", "MACHINE", "ADDRESS"], rows);
    }
    text
}
