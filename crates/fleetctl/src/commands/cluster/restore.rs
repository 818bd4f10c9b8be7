//! `fleetctl cluster restore FILE`: replaces all records of the cluster with those of a backup.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use client::{Client, UploadProgress};
use fleet::resources::format_size;

use super::backup_file::Backup;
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
    let backup = Backup::open(&options.file);
    let mut backup = backup.with_context(|| format!("cannot read {path}"))?;
    let question = format!("Replace the cluster's store with {path}?");
    output::eprint("Users and machines that were removed after the backup return with it.");
    if !options.yes {
        confirm::ask(&question)?;
    }
    client
        .restore(std::mem::take(&mut backup.records))
        .await
        .context("Unable to restore the backup")?;
    new_records::wait(client).await?;
    // after the records: the cluster that they replace may have been unable to take an upload
    let restored = restore_files(client, &backup).await;
    output::set_status_line("");
    restored.context("The records are restored, but not all files of units; repeat the command")?;
    output::print(&format!("Store restored from {path}"));
    Ok(())
}

/// Uploads the files that the cluster lacks. Units that need them wait meanwhile.
async fn restore_files(client: &Client, backup: &Backup) -> anyhow::Result<()> {
    for (manifest, number) in backup.manifests.iter().zip(1..) {
        let show = |progress| {
            let step = match progress {
                UploadProgress::Sending { sent, total } => {
                    format!("{} of {}", format_size(sent), format_size(total))
                }
                UploadProgress::Copying { copies, required } => {
                    format!("on {copies} of {required} machines")
                }
            };
            let all = backup.manifests.len();
            output::set_status_line(&format!(
                "Restoring files ({number} of {all} versions): {step}"
            ));
        };
        let (bytes, locate) = (backup.read(*manifest)?, |it: &_| backup.locate(it));
        client.upload_contents(&bytes, locate, show).await?;
    }
    Ok(())
}
