//! `fleetctl volume restore`: gives a backup to a unit, or writes it to a directory.

use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use api_types::v2::{Operation, VolumeAction, VolumeBackup, VolumeReply};
use api_types::warning::WarningKind;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use client::Client;
use model::Phase;
use model::operation::Kind;
use os::command;
use os::program::{NO_LIMIT, Run};
use terminal::{confirm, output, warnings};

use super::backups;
use crate::unit_argument::whole_name;
use crate::{machines, timestamp, volumes};

/// How many backups of each series are shown before a restore. A series is the backups that one
/// cluster has made of a unit.
const CANDIDATES: usize = 3;

/// How long the server may be away while a restore continues.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Replace the data of a unit with a backup
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Options {
    /// Unit with VolumeMode=follow or replicate
    unit: String,
    /// ID from "fleetctl volume backups" [default: the latest that no undo has rejected]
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
    /// Show which backup the unit would get, and change nothing
    #[arg(long, conflicts_with = "to")]
    dry_run: bool,
}

const HELP: &str = "\
The unit runs while the backup is fetched, and is restarted on it. The command fails unless the unit
then keeps running, and its replicas have the data. The data that it replaces is set aside, and
\"fleetctl volume adopt --previous\" returns to it. If the unit's machine is offline, another one
takes over. A unit that does not exist yet finds the data at its first start.

Examples:
  fleetctl volume restore db
  fleetctl volume restore db 4f2a91c0 --to /tmp/yesterday
  fleetctl volume restore --namespace staging db --from db.service";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let unit = super::owners::exact(client, &options.unit, "volume restore").await?;
    let result = restore(client, &unit, options).await;
    output::print(&result.with_context(|| format!("Unable to restore {unit}"))?);
    Ok(())
}

/// Returns the message about the result.
async fn restore(client: &Client, unit: &str, options: &Options) -> anyhow::Result<String> {
    // in the API, an empty machine or backup leaves the choice to the cluster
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
    let owner = from.as_deref().unwrap_or(unit);
    let ChosenBackup { id, description } = choose_backup(client, owner, &machine, options).await?;
    let source = from
        .as_ref()
        .map(|unit| format!(" of {unit}"))
        .unwrap_or_default();
    crate::proposal::warn_of_replacing(client, unit).await?;
    if options.dry_run {
        return Ok(format!(
            "Unit {unit} would be restored from {description}{source}"
        ));
    }
    if options.yes {
        output::eprint(&format!("Restoring {unit} from {description}{source}"));
    } else {
        confirm::ask(&format!(
            "Replace the data of {unit} with {description}{source}?"
        ))?;
    }
    let action = VolumeAction::Restore {
        unit: unit.to_owned(),
        backup: id,
        from: from.unwrap_or_default(),
    };
    // if the connection is lost, this list tells the new restore from the earlier ones
    let earlier = restores(client, unit).await;
    let restarts = true;
    let replaced = super::replace::replace_data(client, unit, action, &machine, restarts).await;
    let backup = match replaced {
        Err(error) if error.is::<volumes::ConnectionLost>() => {
            match poll_outcome(client, unit, earlier).await {
                Some(Ok(())) => description,
                Some(Err(failure)) => return Err(failure),
                None => return Err(error),
            }
        }
        result => result?,
    };
    if let Ok(None) = client.unit(unit).await {
        output::eprint(&format!(
            "Unit {unit} does not exist yet; it will start with this data"
        ));
    }
    Ok(format!("Unit {unit} restored from {backup}"))
}

/// The restores of a unit among the recent operations.
async fn restores(client: &Client, unit: &str) -> Option<Vec<Operation>> {
    let mut all = client.operations().await.ok()?;
    all.retain(|operation| operation.kind == Kind::Restore && operation.subject == unit);
    Some(all)
}

/// Finds the outcome of a restore after its connection was lost, by polling the list of operations.
/// `None` if the server stays away, or if there is not exactly one restore after the `earlier`
/// ones.
async fn poll_outcome(
    client: &Client,
    unit: &str,
    earlier: Option<Vec<Operation>>,
) -> Option<anyhow::Result<()>> {
    let known = earlier?.last().map_or(0, |operation| operation.number);
    let mut answered_at = Instant::now();
    while answered_at.elapsed() < RECONNECT_TIMEOUT {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let Some(mut new) = restores(client, unit).await else {
            continue;
        };
        answered_at = Instant::now();
        new.retain(|operation| operation.number > known);
        let [Operation { number, state, .. }] = &new[..] else {
            return None;
        };
        match state.known()? {
            phase if phase.is_active() => {}
            Phase::Succeeded => return Some(Ok(())),
            _ => {
                return Some(Err(anyhow!(
                    "it has not succeeded; see \"fleetctl operations {number}\""
                )));
            }
        }
    }
    None
}

/// The backup that a restore asks for.
struct ChosenBackup {
    /// Empty if the cluster is to choose the latest backup.
    id: String,
    /// What messages call it, such as `the latest backup`.
    description: String,
}

/// Looks up the backup of `unit` that the options select. If that fails, the user's choice is
/// passed on unchecked, because the unit's machine may still reach the backups.
async fn choose_backup(
    client: &Client,
    unit: &str,
    machine: &str,
    options: &Options,
) -> anyhow::Result<ChosenBackup> {
    let named = options.backup.clone().unwrap_or_default();
    let found = match backups::fetch(client, unit, machine).await {
        Ok(all) if named.is_empty() => {
            print_candidates(&all);
            all.into_iter().find(|backup| backup.latest)
        }
        Ok(all) => find_by_prefix(all, &named),
        Err(error) => {
            if named.is_empty() {
                warnings::warn(&WarningKind::NoBackup.says(format!("{error:#}")));
            }
            None
        }
    };
    let description = match &found {
        Some(found) => format!(
            "backup {} ({})",
            found.short_id(),
            timestamp::format_with_age(found.time)
        ),
        None if options.dry_run => {
            bail!("no backup fits; name one from \"fleetctl volume backups {unit}\"")
        }
        None if named.is_empty() => "the latest backup".to_owned(),
        None => format!("backup {named}"),
    };
    let id = found.map_or(named, |found| found.id);
    Ok(ChosenBackup { id, description })
}

/// Returns the backup whose ID begins with `prefix`, unless the prefix is ambiguous.
fn find_by_prefix(all: Vec<VolumeBackup>, prefix: &str) -> Option<VolumeBackup> {
    let mut matching = all
        .into_iter()
        .filter(|backup| backup.id.starts_with(prefix));
    let first = matching.next()?;
    let is_unique = matching.all(|other| other.id == first.id);
    is_unique.then_some(first)
}

/// Shows the cluster's choice, and the last few backups of each series. `all` has the oldest first.
fn print_candidates(all: &[VolumeBackup]) {
    let mut candidates = Vec::new();
    for (index, backup) in all.iter().enumerate() {
        let newer = all[index + 1..].iter();
        let newer_in_series = newer.filter(|other| other.series == backup.series).count();
        if backup.latest || newer_in_series < CANDIDATES {
            candidates.push(backup.clone());
        }
    }
    if !candidates.is_empty() {
        output::eprint(&backups::table(&candidates));
    }
}

/// Downloads a backup, and unpacks it into a new directory with tar. A directory that is left after
/// a failure may be incomplete.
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
    // only GNU tar needs options for ACLs and attributes: bsdtar restores them with -p, BusyBox
    // never
    let version = command!("tar", "--version").run_blocking(NO_LIMIT);
    if version.is_ok_and(|version| version.starts_with("tar (GNU")) {
        tar.args(["--acls", "--xattrs", "--xattrs-include=*"]);
    }
    let mut tar = tar.stdin(Stdio::piped()).start_blocking()?;
    let mut archive = tar.child.stdin.take().context("cannot run tar")?;
    let unpack = move |reply| match reply {
        VolumeReply::Data(data) => Ok(archive.write_all(&STANDARD.decode(data)?)?),
        _ => Ok(()),
    };
    let messages = os::task::spawn_blocking(|| tar.wait(NO_LIMIT));
    let result = volumes::request_with(client, action, machine, unpack).await;
    let ended = messages.await??;
    // `remove_dir` succeeds only if the directory is still empty
    if result.is_err() && std::fs::remove_dir(directory).is_ok() {
        return result;
    }
    output::eprint(ended.errors.trim());
    let incomplete = || format!("{} is incomplete", directory.display());
    let backup = result.with_context(incomplete)?;
    ensure!(ended.status.success(), incomplete());
    Ok(backup)
}
