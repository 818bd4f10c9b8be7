//! `fleetctl cluster restore FILE`: replaces all records of the cluster with those of a backup.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use client::Client;

use super::new_records;
use crate::{confirm, output};

/// Replace the cluster's store with a backup
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Backup to restore
    file: PathBuf,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

const HELP: &str = "\
Run it on a member. Running units are not stopped.

Example:
  fleetctl cluster restore /root/fleet-backup";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let path = options.file.display();
    let backup = std::fs::read(&options.file).with_context(|| format!("cannot read {path}"))?;
    let question = format!("Replace the cluster's store with {path}?");
    output::eprint("Users and machines that were removed after the backup return with it.");
    if !options.yes {
        confirm::ask(&question)?;
    }
    client
        .restore(backup)
        .await
        .context("Unable to restore the backup")?;
    new_records::wait(client).await?;
    output::print(&format!("Store restored from {path}"));
    Ok(())
}
