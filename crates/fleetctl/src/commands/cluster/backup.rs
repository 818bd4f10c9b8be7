//! `fleetctl cluster backup FILE`: writes all records of the cluster to a file.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use client::Client;
use identity::write_private_file;

use crate::output;

/// Write the cluster's store to a file
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// File to write
    file: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
}

const HELP: &str = "\
The file contains the cluster's private key: whoever has it can control every machine.

Example:
  fleetctl cluster backup /root/fleet-backup";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let path = options.file.display();
    ensure!(
        options.force || !options.file.exists(),
        "{path} exists; --force replaces it"
    );
    let directory = options
        .file
        .parent()
        .filter(|path| !path.as_os_str().is_empty());
    ensure!(
        directory.is_none_or(Path::is_dir),
        "cannot write {path}: its directory does not exist"
    );
    let backup = client.backup().await.context("Unable to get a backup")?;
    write_private_file(&options.file, &backup, options.force)?;
    output::print(&format!("Backup written to {path}"));
    Ok(())
}
