//! `fleetctl cluster restore FILE`: replaces all records of the cluster with those of a backup.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use backup::Backup;
use clap::Args;
use client::{Client, ContentSource, UploadProgress};
use model::content::Digest;
use model::resources::format_size;

use super::key_file::read_keys;
use super::new_records;
use crate::{confirm, output};

/// Replace the cluster's store with a backup
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Backup to restore
    file: PathBuf,
    /// File with the private key of an encrypted backup; repeatable
    #[arg(short = 'i', long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

const HELP: &str = "\
Run it on a member. Running units are not stopped.

Examples:
  fleetctl cluster restore /root/fleet-backup
  fleetctl cluster restore --identity backup.key fleet-backup.age";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let path = options.file.display();
    let identities = read_keys("--identity", &options.identity)?;
    let backup = Backup::open(&options.file, &identities);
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
    let restored = restore_files(client, &mut backup, &options.file).await;
    output::set_status_line("");
    restored.context("The records are restored, but not all files of units; repeat the command")?;
    output::print(&format!("Store restored from {path}"));
    Ok(())
}

/// Uploads the files that the cluster lacks. Units that need them wait meanwhile.
async fn restore_files(client: &Client, backup: &mut Backup, path: &Path) -> anyhow::Result<()> {
    let manifests = std::mem::take(&mut backup.manifests);
    for (manifest, number) in manifests.iter().zip(1..) {
        let show = |progress| {
            let step = match progress {
                UploadProgress::Sending { sent, total } => {
                    format!("{} of {}", format_size(sent), format_size(total))
                }
                UploadProgress::Copying { copies, required } => {
                    format!("on {copies} of {required} machines")
                }
            };
            let all = manifests.len();
            output::set_status_line(&format!(
                "Restoring files ({number} of {all} versions): {step}"
            ));
        };
        let bytes = backup.manifest(*manifest)?;
        client
            .upload_contents(&bytes, Source { backup, path }, show)
            .await?;
    }
    Ok(())
}

/// The contents in a backup.
struct Source<'a> {
    backup: &'a mut Backup,
    path: &'a Path,
}

impl ContentSource for Source<'_> {
    fn path(&self, content: &Digest) -> Option<PathBuf> {
        self.backup.has(content).then(|| self.path.to_owned())
    }

    fn read(&mut self, content: &Digest, offset: u64, part: &mut [u8]) -> io::Result<()> {
        self.backup.read(content, offset, part)
    }
}
