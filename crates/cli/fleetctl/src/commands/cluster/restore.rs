//! `fleetctl cluster restore FILE`: replaces all records of the cluster with those of a backup.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use api_types::v2::BackupSummary;
use api_types::warning::WarningKind;
use backup::Backup;
use clap::Args;
use client::{Client, ContentSource};
use model::content::Digest;
use terminal::{confirm, format, output, warnings};

use super::key_file::read_keys;
use super::new_records;
use crate::timestamp;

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
Run it on a member: it refuses if --cluster or --tunnel names another cluster. Running units are not
stopped.

Examples:
  fleetctl cluster restore /root/fleet-backup
  fleetctl cluster restore --identity backup.key fleet-backup.age";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let path = options.file.display();
    let identities = read_keys("--identity", &options.identity)?;
    let backup = Backup::open(&options.file, &identities);
    let mut backup = backup.with_context(|| format!("cannot read {path}"))?;
    // how many machines have a copy of the store now, and are members in the backup too
    let mut returning_copies = 0;
    // ignore errors: the restore reports a damaged backup
    if let Ok(summary) = client.inspect_backup(backup.records.clone()).await {
        show(client, &summary).await;
        let copies = new_records::machines_with_copy(client).await;
        returning_copies = copies
            .iter()
            .filter(|id| summary.members.contains(id))
            .count();
    }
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
    // upload the files last, because the cluster may have been too broken to take them before
    let restored = restore_files(client, &mut backup, &options.file).await;
    output::set_status_line("");
    restored.context("The records are restored, but not all files of units; repeat the command")?;
    new_records::wait_for_copies(client, returning_copies).await;
    output::print(&format!("Store restored from {path}"));
    Ok(())
}

/// Prints what a backup contains, and what its restore means for the present members.
async fn show(client: &Client, summary: &BackupSummary) {
    let list = |names: &[String]| format::or_dash(&format::names(names));
    let time = summary
        .time
        .map_or_else(|| "unknown".to_owned(), timestamp::format_seconds);
    output::eprint(&format!(
        "Written: {time}\nUnits:   {}\nSets:    {}",
        list(&summary.units),
        list(&summary.sets)
    ));
    let Ok(present) = client.cluster_status().await else {
        return;
    };
    let ids = present.members.iter().map(|member| &member.machine_id);
    let (kept, new): (Vec<_>, Vec<_>) = ids.partition(|id| summary.members.contains(id));
    let others = new.into_iter().filter(|id| **id != present.machine_id);
    let others = Vec::from_iter(others.map(|id| format::short_id(id).to_owned()));
    if !others.is_empty() {
        warnings::warn(&WarningKind::BackupIncomplete.says(format!(
            "the backup lacks the members {}. They lose their access: afterwards, run \"fleetctl \
             cluster token\" here, and the command that it prints there.",
            list(&others)
        )));
    }
    if kept.is_empty() && !summary.members.is_empty() {
        output::eprint(
            "User files name the machines of the backup. If the new machines have other addresses, change \
             \"members\" in these files.",
        );
    }
    if kept.len() < summary.members.len() && !summary.sticky_units.is_empty() {
        warnings::warn(&WarningKind::BackupIncomplete.says(format!(
            "the backup does not contain the data of {}. If a machine with such data is lost, use \
             \"fleetctl volume restore\", or load the data from a backup of your own.",
            list(&summary.sticky_units)
        )));
    }
}

/// Uploads the files that the cluster lacks. Units that need them wait meanwhile.
async fn restore_files(client: &Client, backup: &mut Backup, path: &Path) -> anyhow::Result<()> {
    let manifests = std::mem::take(&mut backup.manifests);
    for (manifest, number) in manifests.iter().zip(1..) {
        let show = |progress| {
            let step = local_units::files::format_progress(&progress);
            let all = manifests.len();
            output::set_status_line(&format!(
                "Restoring files ({number} of {all} versions): {step}"
            ));
        };
        let bytes = backup.manifest(*manifest)?;
        client
            .upload_files(&bytes, Source { backup, path }, show)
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
