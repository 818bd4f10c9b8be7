//! `fleetctl promote SET`: continues a deployment that is paused at its canaries.
//!
//! A canary is the one instance of a changed template that gets the new version before the pause.

use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use client::Client;
use model::Progress;
use terminal::output;

use super::exit_code;
use crate::args::Blocking;
use crate::deployment;
use crate::namespace::GivenName;

/// Continue a deployment that "apply --canary" has paused
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Name of the set
    #[arg(value_name = "SET")]
    set: GivenName,
    /// How long to wait.
    #[command(flatten)]
    blocking: Blocking,
}

const HELP: &str = "\
The other instances get the version of their canary, and the remaining services change. The command
waits for the outcome as \"fleetctl apply\" does. \"fleetctl undo --set SET\" goes back instead.

The exit code is 0 if the latest deployment of the set has succeeded, and 1 if it has failed.

Example:
  fleetctl apply --canary shop
  fleetctl promote shop";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let set = &options.set.qualified(client);
    let failed = || format!("Unable to promote {set}");
    let promoted = client.promote(set, None).await.with_context(failed)?;
    let title = deployment::title(&promoted);
    if promoted.has_ended() {
        output::eprint(&format!("{title} has succeeded already"));
        return Ok(ExitCode::SUCCESS);
    }
    output::eprint(&format!("{title} promoted"));
    if options.blocking.no_block {
        return Ok(ExitCode::SUCCESS);
    }
    let mut planned = client.deployment(set, promoted.number).await?;
    planned
        .units
        .retain(|unit| unit.progress != Progress::Unchanged);
    // keep waiting if the server still reports the pause, because it has not seen the promotion yet
    planned.canary = false;
    let succeeded = deployment::await_outcome(client, &planned, &options.blocking).await?;
    Ok(exit_code(succeeded))
}
