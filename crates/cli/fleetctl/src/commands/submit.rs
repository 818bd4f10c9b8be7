//! `fleetctl submit UNIT...`: submits unit files. There is nothing to wait for: when the server
//! responds, the cluster has them.

use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use client::Client;

use super::{exit_code, no_units};
use crate::args::{FileOptions, IgnoredBlocking};
use crate::resolve::resolve;
use crate::unit_argument::find_arguments;
use crate::unit_changes::{UnitChange, send_changes};
use crate::wait::Goal;

/// Submit unit files to the cluster
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit names or paths of unit files
    units: Vec<String>,
    /// How to treat unit files.
    #[command(flatten)]
    files: FileOptions,
    /// Accepted for scripts; there is nothing to wait for.
    #[command(flatten)]
    blocking: IgnoredBlocking,
}

const HELP: &str = "\
Example:
  fleetctl submit units/*.service";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let goal = Goal::Submitted;
    if options.units.is_empty() {
        return Ok(no_units());
    }
    let arguments = find_arguments(client, &options.units).await;
    let arguments = crate::unit_argument::with_needed(client, arguments).await;
    // `--replace` applies only to units that are neither loaded nor launched
    let replace_up_to = options.files.replace.then_some(goal.desired_state());
    let (units, _) = resolve(client, &arguments, replace_up_to)
        .await
        .context(goal.error_prefix())?;
    let changes: Vec<UnitChange> = units.into_iter().filter_map(UnitChange::submit).collect();
    let sent = send_changes(client, goal, &changes).await?;
    Ok(exit_code(sent.refused.is_empty()))
}
