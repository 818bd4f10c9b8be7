//! `fleetctl diff --set SET [FROM [TO]]`: shows the differences between two deployments.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{Difference, SetDiff};
use clap::Args;
use client::Client;
use local_units::files::describe_changes;
use terminal::output;

use crate::args::OutputFormat;
use crate::namespace::GivenName;

/// Show the differences between two deployments of a set
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Name of the set
    #[arg(long, value_name = "NAME")]
    set: GivenName,
    /// Number of the first deployment [default: the one before TO]
    from: Option<u64>,
    /// Number of the second deployment [default: the latest]
    to: Option<u64>,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
}

const HELP: &str = "\
Prints the lines of the unit files that differ, with their drop-ins and the text files that they
name with Files=. Of other files and of credentials, it prints only that they differ.
\"fleetctl history --set\" lists the deployments; \"fleetctl apply --dry-run\" compares a directory
with the cluster.

Examples:
  fleetctl diff --set shop                     what the latest deployment has changed
  fleetctl diff --set shop 9 12";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let diff = client
        .diff_deployments(&options.set.qualified(client), options.from, options.to)
        .await
        .context("Unable to compare the deployments")?;
    if options.output == OutputFormat::Json {
        output::print_json(&diff)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut printed = std::collections::BTreeSet::new();
    for unit in &diff.units {
        output::print(&format_unit(&diff, unit));
        if unit.from_files != unit.to_files {
            let changes = describe_changes(
                client,
                &unit.name,
                [unit.from_files, unit.to_files],
                &mut printed,
            )
            .await;
            let failed = || format!("Unable to compare the files of {}", unit.name);
            output::print(&changes.with_context(failed)?);
        }
    }
    for credential in &diff.credentials {
        let (name, verb) = (&credential.name, verb(credential));
        output::print(&format!("Credential {name} {verb}"));
    }
    if diff.units.is_empty() && diff.credentials.is_empty() {
        let SetDiff { from, to, .. } = diff;
        output::eprint(&format!(
            "No differences between deployments {from} and {to}"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

fn format_unit(diff: &SetDiff, unit: &Difference) -> String {
    let Difference { name, lines, .. } = unit;
    if lines.is_empty() {
        return match verb(unit) {
            "changed" => format!("Unit {name} has other credentials"),
            verb => format!("Unit {name} {verb}"),
        };
    }
    let side = |number: u64, version: &str| match version {
        "" => format!("/dev/null\tdeployment {number}"),
        _ => format!("{name}\tdeployment {number}, version {version:.7}"),
    };
    let (from, to) = (side(diff.from, &unit.from), side(diff.to, &unit.to));
    format!("--- {from}\n+++ {to}\n{lines}")
}

fn verb(difference: &Difference) -> &'static str {
    match (difference.from.as_str(), difference.to.as_str()) {
        ("", _) => "added",
        (_, "") => "removed",
        _ => "changed",
    }
}
