//! `fleetctl undo UNIT`: returns a unit, or all instances of a template, to the previous version.

use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use client::{Client, version_file};
use unitfile::UnitName;

use super::exit_code;
use super::history::submitted;
use crate::args::Blocking;
use crate::output;
use crate::similar_units::unit_not_found;
use crate::unit_argument::find_argument;
use crate::unit_changes::replace_files;

/// Return units to the previous version of their unit file
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit name, or a template such as web@ for all its instances
    unit: String,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const HELP: &str = "\
Running units are updated one after the other, as with `fleetctl start --replace`. A second `undo`
returns to the version before the first one.

Examples:
  fleetctl undo hello.service
  fleetctl undo web@                           all instances of web@.service";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let argument = find_argument(client, &options.unit).await.name;
    let name = UnitName::parse(&argument)
        .with_context(|| format!("{argument:?} is not a valid unit name"))?;
    let failed = || format!("Error retrieving {name}");
    let Some(undo) = client.plan_undo(&name).await.with_context(failed)? else {
        if client
            .unit(name.as_str())
            .await
            .with_context(failed)?
            .is_none()
        {
            return Err(unit_not_found(client, name.as_str()).await);
        }
        bail!("{name} has no earlier version");
    };
    let previous = &undo.previous;
    let author = match previous.author.as_str() {
        "" => String::new(),
        author => format!(" by {author}"),
    };
    output::eprint(&format!(
        "Returning {name} to version {} ({}{author})",
        version_file(previous)?.hash().short(),
        submitted(previous)
    ));
    let is_complete = replace_files(client, undo.files, &options.blocking).await?;
    Ok(exit_code(is_complete))
}
