//! `fleetctl cat UNIT`: prints the unit file that the cluster has.

use std::io::{IsTerminal, stdout};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use client::{Client, unit_file};
use model::credentials::without_credential_versions;
use model::files::without_files_version;
use terminal::output;

use crate::similar_units::with_similar_units;
use crate::unit_argument::{find_argument, wider};
use crate::wait;

/// Print a unit file
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit name
    units: Vec<String>,
}

const HELP: &str = "\
Example:
  fleetctl cat hello.service > hello.service";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let [argument] = options.units.as_slice() else {
        bail!("One unit file must be provided")
    };
    let typed = find_argument(client, argument).await;
    let mut name = typed.name.clone();
    let mut found = client.unit(&name).await;
    if matches!(found, Ok(None)) {
        wait::until_deployed(client, &[typed]).await;
        // scripts for fleet 1.0 use `cat` to find out whether a unit exists
        if stdout().is_terminal() {
            name = wider::find_service(client, argument, |_| true).await?.name;
        }
        found = client.unit(&name).await;
    }
    let Some(unit) = found.with_context(|| format!("Error retrieving Unit {name}"))? else {
        return Err(with_similar_units(client, &name, &format!("Unit {name} not found")).await);
    };
    let file = unit_file(&unit)
        .with_context(|| format!("The cluster's store has a malformed unit file for {name}"))?;
    let file = without_files_version(&file);
    let file = model::namespace::as_written(&without_credential_versions(&file));
    output::print_file(&quadlet::as_source(&file).unwrap_or_else(|| file.to_string()));
    Ok(ExitCode::SUCCESS)
}
