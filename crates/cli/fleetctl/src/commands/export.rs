//! `fleetctl export DIR`: writes all unit files and their desired states to a directory.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use client::Client;
use local_units::files::LocalTrees;
use terminal::format::unit_count;
use terminal::output;

use super::exit_code;
use crate::transfer::{ImportCandidate, export_dir, export_files};

/// Export all unit files and desired states to a directory
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Directory to write to: new, empty, or with an earlier export
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

const HELP: &str = "\
The files that units name with Files= are written to DIR/fleet-files. Credentials are not exported.

Example:
  fleetctl export backup && fleetctl import --dry-run backup";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let mut units = client
        .units()
        .await
        .context("Error retrieving list of units from repository")?;
    units.retain(|unit| client.namespace().contains(&unit.name));
    let mut exported = Vec::with_capacity(units.len());
    export_dir::check_destination(&options.directory).context("Error exporting units")?;
    let mut trees = LocalTrees::default();
    for candidate in units.iter().map(ImportCandidate::new) {
        match candidate.unit {
            Ok(unit) => {
                export_files::write(client, &options.directory, &unit.file, &mut trees)
                    .await
                    .with_context(|| format!("Error exporting the files of {}", unit.name))?;
                exported.push(unit);
            }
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
