//! `fleetctl volume backup`, `backups`, `verify` and `remove-backups`.

use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use api_types::v2::{VolumeAction, VolumeBackup, VolumeReply};
use clap::Args;
use client::Client;
use serde::Serialize;
use terminal::{confirm, format, output, table};

use super::owners::{exact, only_with_volumes, with_volumes};
use crate::args::OutputFormat;
use crate::json_result::JsonResult;
use crate::unit_argument::{find_argument, wider};
use crate::{timestamp, volumes};

/// Back up the volumes of units now
#[derive(Debug, Args)]
pub(super) struct Backup {
    /// Units with VolumeMode=follow or replicate
    #[arg(required = true, value_name = "UNIT")]
    units: Vec<String>,
    /// Output format: text or json
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    #[arg(hide_possible_values = true)]
    output: OutputFormat,
}

/// List the backups of a unit, even after it was destroyed
#[derive(Debug, Args)]
pub(super) struct List {
    /// Unit name [default: list the units that have backups]
    unit: Option<String>,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
}

/// Check that all data of a backup can be read; the unit keeps running
#[derive(Debug, Args)]
#[command(after_help = "VolumeVerify=weekly in [X-Fleet] does this on a schedule.")]
pub(super) struct Verify {
    /// Unit name
    unit: String,
    /// ID from "fleetctl volume backups" [default: the latest]
    backup: Option<String>,
}

/// Delete backups of a unit, even after it was destroyed
#[derive(Debug, Args)]
pub(super) struct Remove {
    /// Unit name
    unit: String,
    /// IDs from "fleetctl volume backups"
    #[arg(value_name = "BACKUP", required_unless_present = "all")]
    backups: Vec<String>,
    /// Delete all backups that this cluster has made of the unit
    #[arg(long, conflicts_with = "backups")]
    all: bool,
    /// Include backups that other clusters have made
    #[arg(long)]
    foreign: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// The backups that the command has made, for `--output json`.
#[derive(Default, Serialize)]
struct Made {
    backups: Vec<VolumeBackup>,
}

pub(super) async fn back_up(
    client: anyhow::Result<Client>,
    options: &Backup,
) -> anyhow::Result<()> {
    let (json, mut made) = (JsonResult::begin(options.output), Made::default());
    let outcome = async {
        let client = &client?;
        for unit in with_volumes(client, &options.units).await? {
            let result = volumes::back_up(client, &unit.name).await?;
            output::print(&format::with_names(&result, false));
            if json.is_some() {
                // the server's answer is a sentence with the short ID
                let all = fetch(client, &unit.name, "").await?.into_iter();
                made.backups
                    .extend(all.filter(|it| result.contains(it.short_id())));
            }
        }
        anyhow::Ok(ExitCode::SUCCESS)
    }
    .await;
    if let Some(json) = json {
        json.print(outcome.as_ref(), Some(made))?;
    }
    outcome.map(drop)
}

pub(super) async fn list(client: &Client, options: &List) -> anyhow::Result<()> {
    let Some(unit) = &options.unit else {
        return list_units(client, options)
            .await
            .context("Unable to list the backups");
    };
    let unit = if wider::may_widen_list() {
        only_with_volumes(client, unit).await?
    } else {
        find_argument(client, unit).await.name
    };
    let backups = fetch(client, &unit, "")
        .await
        .with_context(|| format!("Unable to list the backups of {unit}"))?;
    match options.output {
        OutputFormat::Json => output::print_json(&backups)?,
        OutputFormat::Text if backups.is_empty() => output::eprint(&format!(
            "No backups of {unit}; \"fleetctl volume backups\" lists the units that have some"
        )),
        OutputFormat::Text => output::print(&table(&backups)),
    }
    Ok(())
}

async fn list_units(client: &Client, options: &List) -> anyhow::Result<()> {
    let (mut latest, units) = (fetch(client, "", "").await?, client.unit_summaries().await?);
    latest.retain(|backup| client.namespace().contains(&backup.unit));
    let row = |backup: &VolumeBackup| {
        let exists = units.iter().any(|unit| unit.name == backup.unit);
        let state = if exists { "exists" } else { "removed" };
        [
            backup.unit.clone(),
            state.to_owned(),
            timestamp::format_seconds(backup.time),
        ]
    };
    match options.output {
        OutputFormat::Json => output::print_json(&latest)?,
        OutputFormat::Text if latest.is_empty() => output::eprint(
            "This cluster has no record of backups; name a unit to search the backup target",
        ),
        OutputFormat::Text => output::print(&table::with_header(
            ["UNIT", "STATE", "LATEST"],
            latest.iter().map(row),
        )),
    }
    Ok(())
}

pub(super) async fn verify(client: &Client, options: &Verify) -> anyhow::Result<()> {
    let unit = only_with_volumes(client, &options.unit).await?;
    let action = VolumeAction::Verify {
        unit: unit.clone(),
        backup: options.backup.clone().unwrap_or_default(),
    };
    let backup = volumes::request(client, action, "")
        .await
        .with_context(|| format!("Unable to verify the backup of {unit}"))?;
    output::print(&format!("Unit {unit}: {backup} verified"));
    Ok(())
}

pub(super) async fn remove(client: &Client, options: &Remove) -> anyhow::Result<()> {
    let unit = exact(client, &options.unit, "volume remove-backups").await?;
    let failed = || format!("Unable to remove backups of {unit}");
    let selected = fetch(client, &unit, "")
        .await
        .and_then(|all| options.select(&all))
        .with_context(failed)?;
    if !options.yes {
        output::eprint(&table(&selected));
        confirm::ask("Delete these backups for good?")?;
    }
    let action = VolumeAction::RemoveBackups {
        unit: unit.clone(),
        backups: selected.iter().map(|backup| backup.id.clone()).collect(),
        foreign: options.foreign,
    };
    volumes::request(client, action, "")
        .await
        .with_context(failed)?;
    for backup in selected {
        output::print(&format!("Backup {} of {unit} removed", backup.short_id()));
    }
    Ok(())
}

impl Remove {
    fn select(&self, all: &[VolumeBackup]) -> anyhow::Result<Vec<VolumeBackup>> {
        ensure!(!all.is_empty(), "it has none");
        for id in &self.backups {
            match all
                .iter()
                .filter(|backup| !id.is_empty() && backup.id.starts_with(id))
                .count()
            {
                0 => bail!("it has no backup {id:?}; see \"fleetctl volume backups\""),
                1 => {}
                _ => bail!("several backups begin with {id}"),
            }
        }
        let is_wanted = |backup: &&VolumeBackup| {
            let is_covered_by_all = self.all && (self.foreign || !backup.foreign);
            is_covered_by_all || self.backups.iter().any(|id| backup.id.starts_with(id))
        };
        let selected = Vec::from_iter(all.iter().filter(is_wanted).cloned());
        ensure!(
            !selected.is_empty(),
            "other clusters have made all of them; --foreign includes those"
        );
        Ok(selected)
    }
}

/// Returns the backups of a unit, the oldest first. With an empty `unit`, returns the latest backup
/// of each unit. With an empty `machine`, the cluster chooses the machine that answers.
pub(super) async fn fetch(
    client: &Client,
    unit: &str,
    machine: &str,
) -> anyhow::Result<Vec<VolumeBackup>> {
    let (action, mut backups) = (
        VolumeAction::ListBackups {
            unit: unit.to_owned(),
        },
        Vec::new(),
    );
    let collect = |reply| {
        if let VolumeReply::Backup(backup) = reply {
            backups.push(backup);
        }
        Ok(())
    };
    volumes::request_with(client, action, machine, collect).await?;
    Ok(backups)
}

/// Formats backups as a table. The column `SERIES` tells clusters apart, and appears only if
/// another cluster has made one of the backups.
pub(super) fn table(backups: &[VolumeBackup]) -> String {
    let series = table::title_if(backups.iter().any(|backup| backup.foreign), "SERIES");
    let header = ["BACKUP", "TIME", "PLACE", "PATHS", series];
    table::with_header(header, backups.iter().map(row))
}

fn row(backup: &VolumeBackup) -> [String; 5] {
    let place = match &*backup.machine_id {
        "" => "target".to_owned(),
        machine => format::short_machine(machine),
    };
    let cluster = if backup.foreign { "other" } else { "this" };
    [
        backup.short_id().to_owned(),
        timestamp::format_seconds(backup.time),
        place,
        backup.paths.join(","),
        format!("{} ({cluster} cluster)", format::or_dash(&backup.series)),
    ]
}
