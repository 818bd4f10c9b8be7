//! `fleetctl export DIR`: writes all unit files and their desired states to a directory.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use client::Client;

use super::exit_code;
use crate::format::unit_count;
use crate::output;
use crate::transfer::{ImportCandidate, export_dir};

/// Export all unit files and desired states to a directory
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Directory to write to: new, empty, or with an earlier export
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

const HELP: &str = "\
Example:
  fleetctl export backup && fleetctl import --dry-run backup";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let units = client
        .units()
        .await
        .context("Error retrieving list of units from repository")?;
    let mut exported = Vec::with_capacity(units.len());
    for candidate in units.iter().map(ImportCandidate::new) {
        match candidate.unit {
            Ok(unit) => exported.push(unit),
            Err(reason) => {
                let name = candidate.name;
                output::eprint(&format!("Unit {name} cannot be exported: {reason}"));
            }
        }
    }
    export_dir::write(&options.directory, &exported).context("Error exporting units")?;
    output::eprint(&format!(
        "Exported {} to {}",
        unit_count(exported.len()),
        options.directory.display()
    ));
    Ok(exit_code(exported.len() == units.len()))
}
