//! `fleetctl cluster strict`: makes the cluster refuse warnings about lost or exposed data.

use anyhow::{Context, Result};
use api_types::warning::Strictness;
use clap::{Args, Subcommand};
use client::Client;
use terminal::output;

/// Refuse commands that would lose or expose data
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Without a command, fleetctl shows whether the cluster is strict.
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Refuse warnings about lost or exposed data, unless --allow names them
    Enable,
    /// Only warn
    Disable,
}

const HELP: &str = "\
A strict cluster treats a few warnings as --strict does, for every user and for the API. For
example, it refuses a move that leaves data behind, and a staging copy that uses a directory of
production. Each refusal names the --allow that accepts it.

Example:
  fleetctl cluster strict enable";

pub(super) async fn run(client: &Client, options: &Options) -> Result<()> {
    let strict = match options.command {
        Some(Command::Enable) => set(client, true).await?,
        Some(Command::Disable) => set(client, false).await?,
        None => {
            let read = client.strictness().await;
            read.context("Unable to read whether the cluster is strict")?
                .strict
        }
    };
    output::print(describe(strict));
    Ok(())
}

/// Makes the cluster strict, or ends that. Returns the new state.
pub(super) async fn set(client: &Client, strict: bool) -> Result<bool> {
    let written = client.set_strictness(Strictness { strict }).await;
    written.context("Unable to change whether the cluster is strict")?;
    Ok(strict)
}

pub(super) fn describe(strict: bool) -> &'static str {
    if strict {
        "The cluster is strict: it refuses warnings about lost or exposed data, unless --allow names them."
    } else {
        "The cluster is not strict: it only warns of lost or exposed data."
    }
}
