//! `fleetctl volume restore` and `adopt`: give a unit other data than its valid volumes have.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use api_types::v2::{VolumeAction, VolumeReply};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use client::Client;
use model::DesiredState;
use terminal::{confirm, format, output};
use tokio::time::{sleep, timeout};

use crate::unit_argument::find_argument;
use crate::volumes;

const START_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Replace the data of a unit with a backup
#[derive(Debug, Args)]
#[command(after_help = RESTORE_HELP)]
pub(super) struct Restore {
    #[command(flatten)]
    subject: Subject,
    /// ID from "fleetctl volume backups" [default: the latest]
    backup: Option<String>,
    /// Take a backup of this other unit; --namespace does not apply to its name
    #[arg(long, value_name = "UNIT", conflicts_with = "to")]
    from: Option<String>,
    /// Write the backup to a new local directory, and leave the unit alone
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
}

/// Continue with the data that a machine has, or with none
#[derive(Debug, Args)]
#[command(after_help = ADOPT_HELP)]
pub(super) struct Adopt {
    #[command(flatten)]
    subject: Subject,
    /// Start with empty volumes
    #[arg(long)]
    empty: bool,
}

#[derive(Debug, Args)]
struct Subject {
    /// Unit with VolumeMode=follow or replicate
    unit: String,
    /// Machine that gets the valid data [default: chosen by the cluster]
    #[arg(long)]
    machine: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

const RESTORE_HELP: &str = "\
The unit runs while the backup is fetched, and is restarted on it. The data that it replaces is set
aside until \"fleetctl volume remove --old\". If the unit's machine is offline, another one takes
over.

Examples:
  fleetctl volume restore db
  fleetctl volume restore db 4f2a91c0 --to /tmp/yesterday
  fleetctl volume restore --namespace staging db --from db.service";

const ADOPT_HELP: &str = "\
A unit waits while its latest data is out of reach. This command lists the replicas and directories
that are left, and starts the unit on the newest. Nothing is deleted: a machine that has other
writes sets them aside, even if it returns later.

Examples:
  fleetctl volume adopt db
  fleetctl volume adopt --empty cache";

pub(super) async fn restore(client: &Client, options: &Restore) -> anyhow::Result<()> {
    let unit = find_argument(client, &options.subject.unit).await.name;
    let backup = options.backup.clone().unwrap_or_default();
    let failed = || format!("Unable to restore {unit}");
    if let Some(directory) = &options.to {
        let action = VolumeAction::Export {
            unit: unit.clone(),
            backup,
        };
        let backup = export(client, action, directory)
            .await
            .with_context(failed)?;
        output::print(&format!(
            "Directory {} restored from {backup}",
            directory.display()
        ));
        return Ok(());
    }
    let from = options
        .from
        .as_deref()
        .map(crate::unit_argument::whole_name);
    let which = options
        .backup
        .as_ref()
        .map_or("the latest backup".to_owned(), |it| format!("backup {it}"));
    let source = from
        .as_ref()
        .map(|it| format!(" of {it}"))
        .unwrap_or_default();
    let question = format!("Replace the data of {unit} with {which}{source}?");
    let action = VolumeAction::Restore {
        unit: unit.clone(),
        backup,
        from: from.unwrap_or_default(),
    };
    let backup = options
        .subject
        .send(client, action, &question)
        .await
        .with_context(failed)?;
    output::print(&format!("Unit {unit} restored from {backup}"));
    Ok(())
}

pub(super) async fn adopt(client: &Client, options: &Adopt) -> anyhow::Result<()> {
    let unit = find_argument(client, &options.subject.unit).await.name;
    print_candidates(client, &unit).await;
    let data = if options.empty {
        "without data"
    } else {
        "with data that may be older"
    };
    let question = format!("Let {unit} continue {data}?");
    let action = VolumeAction::Adopt {
        unit: unit.clone(),
        empty: options.empty,
        newest: false,
    };
    let result = options.subject.send(client, action, &question).await;
    let result = result.with_context(|| format!("Unable to adopt the data of {unit}"))?;
    output::print(&format::with_names(
        &format!("Unit {unit} continues {result}"),
        false,
    ));
    Ok(())
}

/// An earlier release has no such list, and the request itself reports a wrong unit.
async fn print_candidates(client: &Client, unit: &str) {
    let all = client
        .volume_candidates(unit)
        .await
        .unwrap_or_default()
        .candidates;
    if all.is_empty() {
        return;
    }
    let rows = all.into_iter().map(|it| {
        let time = it.time.map(crate::timestamp::format_seconds);
        [
            it.volume,
            format::machine_id(&it.machine_id, false),
            format::or_dash(&time.unwrap_or_default()),
            it.path.unwrap_or_else(|| "replica".to_owned()),
        ]
    });
    output::eprint(&format!(
        "The machines have this data of {unit}, the newest first:"
    ));
    output::eprint(&terminal::table::with_header(
        ["VOLUME", "MACHINE", "DATA OF", "PLACE"],
        rows,
    ));
}

impl Subject {
    async fn send(
        &self,
        client: &Client,
        action: VolumeAction,
        question: &str,
    ) -> anyhow::Result<String> {
        let machine = match &self.machine {
            Some(text) => crate::machines::find_live(client, text).await?.id,
            None => String::new(),
        };
        if !self.yes {
            confirm::ask(question)?;
        }
        let unit = find_argument(client, &self.unit).await.name;
        let before = starts(client, &unit).await;
        let result = volumes::request(client, action, &machine).await?;
        // the next command of a script needs the unit
        let restarted = async {
            while starts(client, &unit)
                .await
                .is_some_and(|now| before.iter().any(|it| it.is_superset(&now)))
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(START_TIMEOUT, restarted).await.is_err() {
            output::eprint(&format!(
                "Unit {unit} has not started yet; see \"fleetctl why {unit}\""
            ));
        }
        Ok(result)
    }
}

/// Where and since when a service is active or has failed. `None` if no start is to be expected.
async fn starts(client: &Client, unit: &str) -> Option<BTreeSet<(String, u64)>> {
    let status = client.explain(unit).await.ok()??.status;
    let settled = status
        .states
        .iter()
        .filter(|it| ["active", "failed"].contains(&&*it.active));
    let is_launched = status.desired_state == DesiredState::Launched && !status.job;
    is_launched.then(|| {
        settled
            .map(|it| (it.machine_id.clone(), it.since))
            .collect()
    })
}

/// Unpacks the archive with tar. A directory that is left after a failure may be incomplete.
async fn export(client: &Client, action: VolumeAction, directory: &Path) -> anyhow::Result<String> {
    let created = std::fs::DirBuilder::new().mode(0o700).create(directory);
    created.with_context(|| format!("cannot create {}", directory.display()))?;
    let mut tar = Command::new("tar");
    tar.args(["-x", "-p", "--numeric-owner", "-f", "-", "-C"])
        .arg(directory);
    let mut tar = tar
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run tar")?;
    let mut archive = tar.stdin.take().context("cannot run tar")?;
    let unpack = move |reply| match reply {
        VolumeReply::Data(data) => Ok(archive.write_all(&STANDARD.decode(data)?)?),
        _ => Ok(()),
    };
    let messages = tokio::task::spawn_blocking(|| tar.wait_with_output());
    let result = volumes::request_with(client, action, "", unpack).await;
    let ended = messages.await??;
    // fails unless nothing has arrived
    let is_empty = result.is_err() && std::fs::remove_dir(directory).is_ok();
    ensure!(
        is_empty || ended.status.success(),
        "{}",
        String::from_utf8_lossy(&ended.stderr).trim()
    );
    result
}
