//! `fleetctl volume target`: where backups go, and their key.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use api_types::v2::BackupTarget;
use clap::Args;
use client::Client;
use local_units::local_file;
use model::limits::CREDENTIAL;
use terminal::output;

use crate::args::GlobalOptions;

/// Set or show where backups are stored, and their encryption key
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Options {
    /// Location in restic's syntax, or "cluster" for other machines
    location: Option<String>,
    /// File with lines such as AWS_ACCESS_KEY_ID=..., for restic
    #[arg(long, value_name = "FILE", requires = "location")]
    env_file: Option<PathBuf>,
    /// Write the key to this file instead of printing it; never replaces another key
    #[arg(long, value_name = "FILE")]
    save_key: Option<PathBuf>,
}

const HELP: &str = "\
Each unit gets a restic repository below the location, named as the unit. A path must be mounted on
every machine; for sftp, root of every machine needs an SSH key that the server accepts.

The command prints the key, which is restic's password. Keep it outside of the cluster.

With a location, two global options also apply to the backups:
  --key-file FILE   the key of backups that are there already, unless it belongs to --cert-file
  --ca-file FILE    the CA of their server; if that fails, the machines' own CAs are tried

Examples:
  fleetctl volume target s3:s3.example.com/backups --env-file s3.env --save-key backup.key
  fleetctl volume target /mnt/nas/fleet --key-file backup.key";

pub(super) async fn run(
    client: &Client,
    global: &GlobalOptions,
    options: &Options,
) -> anyhow::Result<()> {
    let wanted = options
        .location
        .as_deref()
        .map(|location| wanted(location, global, options))
        .transpose()?;
    let verb = if wanted.is_some() { "set" } else { "read" };
    let before = match wanted {
        Some(_) => earlier_location(client).await,
        None => None,
    };
    let target = match wanted {
        Some(wanted) => set(client, wanted).await,
        None => client.backup_target(None).await.map_err(Into::into),
    };
    let target = target.with_context(|| format!("Unable to {verb} the backup target"))?;
    let place = if target.repository.is_empty() {
        "other machines of the cluster"
    } else {
        &target.repository
    };
    if let Some(before) = before.filter(|before| *before != target.repository) {
        output::eprint(&format!(
            "The earlier backups stay at {before}, and a restore finds them only while that is the target. \
             \"fleetctl volume backup\" makes new ones."
        ));
    }
    if let Some(path) = &options.save_key {
        let file = path.display();
        save(&target.key, path)
            .with_context(|| format!("Backups go to {place}, but their key is not in {file}"))?;
        output::eprint(&format!(
            "Backups go to {place}. Keep {file} outside of the cluster."
        ));
        return Ok(());
    }
    output::eprint(&format!(
        "Backups go to {place}. Keep their key outside of the cluster:"
    ));
    output::print(&target.key);
    Ok(())
}

/// Sets the target, which the cluster tests first. If the test fails with `--ca-file`, tries again
/// without it: that option may be meant only for the API, and not for the server of the backups.
async fn set(client: &Client, mut wanted: BackupTarget) -> anyhow::Result<BackupTarget> {
    let error_with_ca = match client.backup_target(Some(&wanted)).await {
        Err(error) if matches!(error.code(), Some(400 | 409)) && !wanted.ca.is_empty() => {
            error.to_string()
        }
        answer => return Ok(answer?),
    };
    wanted.ca.clear();
    match client.backup_target(Some(&wanted)).await {
        Ok(target) => {
            output::eprint(
                "The machines verify the server of the backups with their own CAs, not with --ca-file.",
            );
            Ok(target)
        }
        Err(error) if error.to_string() == error_with_ca => Err(error.into()),
        Err(error) => anyhow::bail!("{error_with_ca}\nWithout --ca-file: {error}"),
    }
}

/// The present target, if it is outside of the cluster and there are backups.
async fn earlier_location(client: &Client) -> Option<String> {
    let backups = super::backups::fetch(client, "", "").await.ok()?;
    if backups.is_empty() {
        return None;
    }
    let location = client.backup_target(None).await.ok()?.repository;
    Some(location).filter(|location| !location.is_empty())
}

fn save(key: &str, path: &Path) -> anyhow::Result<()> {
    if path.exists() {
        anyhow::ensure!(
            read(path)?.trim() == key,
            "the file has other content; name a new file, or pass this one with --key-file"
        );
        return Ok(());
    }
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    writeln!(file, "{key}")?;
    Ok(file.sync_all()?)
}

fn wanted(
    location: &str,
    global: &GlobalOptions,
    options: &Options,
) -> anyhow::Result<BackupTarget> {
    let mut target = BackupTarget::default();
    if location != "cluster" {
        location.clone_into(&mut target.repository);
    }
    if let Some(path) = &global.key_file {
        let key = read(path)?;
        anyhow::ensure!(!key.trim().is_empty(), "{} is empty", path.display());
        let is_for_api = global.cert_file.is_some() && key.contains("PRIVATE KEY-----");
        if !is_for_api {
            key.trim().clone_into(&mut target.key);
        }
    }
    if let Some(path) = &global.ca_file {
        target.ca = read(path)?;
        anyhow::ensure!(
            target.ca.contains("BEGIN CERTIFICATE"),
            "{} has no certificate in PEM",
            path.display()
        );
    }
    if let Some(path) = &options.env_file {
        let mut variables = unit_directory::Variables::default();
        local_units::variables::read_file(path, &mut variables)?;
        target.environment = variables.into_values();
    }
    Ok(target)
}

fn read(path: &Path) -> anyhow::Result<String> {
    let bytes = local_file::read(path, CREDENTIAL.max).map_err(anyhow::Error::from);
    bytes
        .and_then(|bytes| Ok(String::from_utf8(bytes)?))
        .with_context(|| format!("cannot read {}", path.display()))
}
