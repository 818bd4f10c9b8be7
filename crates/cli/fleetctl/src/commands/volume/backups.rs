//! `fleetctl volume backup` and `backups`: makes and lists the backups of a unit's volumes.

use anyhow::Context;
use api_types::v2::{VolumeAction, VolumeBackup, VolumeReply};
use clap::Args;
use client::Client;
use terminal::{format, output, table};

use crate::args::OutputFormat;
use crate::unit_argument::{find_argument, find_arguments};
use crate::{timestamp, volumes};

/// Back up the volumes of units now
#[derive(Debug, Args)]
pub(super) struct Backup {
    /// Units with VolumeMode=follow or replicate
    #[arg(required = true, value_name = "UNIT")]
    units: Vec<String>,
}

/// List the backups of a unit, even after it was destroyed
#[derive(Debug, Args)]
pub(super) struct List {
    /// Unit name
    unit: String,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
}

pub(super) async fn back_up(client: &Client, options: &Backup) -> anyhow::Result<()> {
    for unit in find_arguments(client, &options.units).await {
        output::print(&format::with_names(
            &volumes::back_up(client, &unit.name).await?,
            false,
        ));
    }
    Ok(())
}

pub(super) async fn list(client: &Client, options: &List) -> anyhow::Result<()> {
    let (unit, mut backups) = (find_argument(client, &options.unit).await.name, Vec::new());
    let action = VolumeAction::ListBackups { unit: unit.clone() };
    let collect = |reply| {
        if let VolumeReply::Backup(backup) = reply {
            backups.push(backup);
        }
        Ok(())
    };
    let listed = volumes::request_with(client, action, "", collect).await;
    let hint = listed.with_context(|| format!("Unable to list the backups of {unit}"))?;
    match options.output {
        OutputFormat::Json => output::print_json(&backups)?,
        OutputFormat::Text if backups.is_empty() => {
            output::eprint(&format!("No backups of {unit}{hint}"))
        }
        OutputFormat::Text => {
            output::print(&table::with_header(
                ["BACKUP", "TIME", "PLACE", "PATHS"],
                backups.iter().map(row),
            ));
        }
    }
    Ok(())
}

fn row(backup: &VolumeBackup) -> [String; 4] {
    let place = match &*backup.machine_id {
        "" => "target".to_owned(),
        machine => format::machine_id(machine, false),
    };
    let time = timestamp::format_seconds(backup.time);
    [
        backup.short_id().to_owned(),
        time,
        place,
        backup.paths.join(","),
    ]
}
