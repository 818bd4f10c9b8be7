//! `fleetctl volume restore`: gives a backup to a unit, or writes it to a directory.

use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, ensure};
use api_types::v2::{VolumeAction, VolumeReply};
use api_types::warning::WarningKind;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use client::Client;
use os::command;
use os::program::{NO_LIMIT, Run};
use terminal::{confirm, output, warnings};

use super::backups;
use crate::unit_argument::{find_argument, whole_name};
use crate::{machines, timestamp, volumes};

/// How many backups of each series are shown before a restore.
const CANDIDATES: usize = 3;

/// Replace the data of a unit with a backup
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Options {
    /// Unit with VolumeMode=follow or replicate
    unit: String,
    /// ID from "fleetctl volume backups" [default: the latest]
    backup: Option<String>,
    /// Machine that fetches the backup [default: chosen by the cluster]
    #[arg(long)]
    machine: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Take a backup of this other unit; --namespace does not apply to its name
    #[arg(long, value_name = "UNIT", conflicts_with = "to")]
    from: Option<String>,
    /// Write the backup to a new local directory, and leave the unit alone
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
}

const HELP: &str = "\
The unit runs while the backup is fetched, and is restarted on it. The command fails unless the unit
then keeps running. The data that it replaces is set aside until \"fleetctl volume remove --old\". If
the unit's machine is offline, another one takes over. A unit that does not exist yet finds the data
at its first start.

Examples:
  fleetctl volume restore db
  fleetctl volume restore db 4f2a91c0 --to /tmp/yesterday
  fleetctl volume restore --namespace staging db --from db.service";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let unit = find_argument(client, &options.unit).await.name;
    let result = restore(client, &unit, options).await;
    output::print(&result.with_context(|| format!("Unable to restore {unit}"))?);
    Ok(())
}

async fn restore(client: &Client, unit: &str, options: &Options) -> anyhow::Result<String> {
    let machine = match &options.machine {
        Some(text) => machines::find_live(client, text).await?.id,
        None => String::new(),
    };
    if let Some(directory) = &options.to {
        let action = VolumeAction::Export {
            unit: unit.to_owned(),
            backup: options.backup.clone().unwrap_or_default(),
        };
        let backup = export(client, action, &machine, directory).await?;
        return Ok(format!(
            "Directory {} restored from {backup}",
            directory.display()
        ));
    }
    let from = options.from.as_deref().map(whole_name);
    let (backup, which) = match &options.backup {
        Some(id) => (id.clone(), format!("backup {id}")),
        None => {
            let latest = show_candidates(client, from.as_deref().unwrap_or(unit), &machine).await;
            latest.unwrap_or((String::new(), "the latest backup".to_owned()))
        }
    };
    if !options.yes {
        let source = from
            .as_ref()
            .map(|it| format!(" of {it}"))
            .unwrap_or_default();
        confirm::ask(&format!("Replace the data of {unit} with {which}{source}?"))?;
    }
    let action = VolumeAction::Restore {
        unit: unit.to_owned(),
        backup,
        from: from.unwrap_or_default(),
    };
    let backup = super::replace::replace_data(client, unit, action, &machine, true).await?;
    if let Ok(None) = client.unit(unit).await {
        output::eprint(&format!(
            "Unit {unit} does not exist yet; it will start with this data"
        ));
    }
    Ok(format!("Unit {unit} restored from {backup}"))
}

/// Returns the ID and a description of the backup that the cluster would choose.
async fn show_candidates(client: &Client, unit: &str, machine: &str) -> Option<(String, String)> {
    // the unit's machine may reach backups that this server does not
    let listed = backups::fetch(client, unit, machine).await;
    let all = listed
        .inspect_err(|it| warnings::warn(&WarningKind::NoBackup.says(format!("{it:#}"))))
        .ok()?;
    let recent = all.iter().enumerate().filter(|(index, backup)| {
        backup.latest
            || all[*index..]
                .iter()
                .filter(|it| it.series == backup.series)
                .count()
                <= CANDIDATES
    });
    if !all.is_empty() {
        output::eprint(&backups::table(&Vec::from_iter(
            recent.map(|(_, it)| it.clone()),
        )));
    }
    let latest = all.iter().find(|it| it.latest)?;
    let time = timestamp::format_seconds(latest.time);
    Some((
        latest.id.clone(),
        format!("backup {} ({time})", latest.short_id()),
    ))
}

/// Unpacks the archive with tar. A directory that is left after a failure may be incomplete.
async fn export(
    client: &Client,
    action: VolumeAction,
    machine: &str,
    directory: &Path,
) -> anyhow::Result<String> {
    let created = std::fs::DirBuilder::new().mode(0o700).create(directory);
    created.with_context(|| format!("cannot create {}", directory.display()))?;
    let mut tar = command!("tar");
    tar.args(["-x", "-p", "--numeric-owner", "-f", "-", "-C"])
        .arg(directory);
    // bsdtar restores these with -p, and BusyBox cannot
    let version = command!("tar", "--version").run_blocking(NO_LIMIT);
    if version.is_ok_and(|it| it.starts_with("tar (GNU")) {
        tar.args(["--acls", "--xattrs", "--xattrs-include=*"]);
    }
    let mut tar = tar.stdin(Stdio::piped()).start_blocking()?;
    let mut archive = tar.child.stdin.take().context("cannot run tar")?;
    let unpack = move |reply| match reply {
        VolumeReply::Data(data) => Ok(archive.write_all(&STANDARD.decode(data)?)?),
        _ => Ok(()),
    };
    let messages = tokio::task::spawn_blocking(|| tar.wait(NO_LIMIT));
    let result = volumes::request_with(client, action, machine, unpack).await;
    let ended = messages.await??;
    // fails unless nothing has arrived
    if result.is_err() && std::fs::remove_dir(directory).is_ok() {
        return result;
    }
    output::eprint(ended.errors.trim());
    let incomplete = || format!("{} is incomplete", directory.display());
    let backup = result.with_context(incomplete)?;
    ensure!(ended.status.success(), incomplete());
    Ok(backup)
}
