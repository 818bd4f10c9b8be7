//! `fleetctl volume list`: the volumes on all machines.

use std::io::IsTerminal;

use api_types::v2::Volume;
use clap::Args;
use client::Client;
use model::resources::format_size;
use terminal::format::{self, or_dash};
use terminal::{output, table};

use crate::args::OutputFormat;
use crate::similar_units::require_unit;
use crate::unit_argument::{UnitArgument, is_selected};
use crate::{timestamp, volumes};

/// List the volumes with their machines, sizes, replicas and backups
#[derive(Debug, Default, Args)]
pub(super) struct Options {
    /// Only the volumes of these units
    #[arg(value_name = "UNIT")]
    units: Vec<String>,
    /// Output format
    #[arg(short = 'o', long, value_enum)]
    output: Option<OutputFormat>,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long)]
    full: bool,
}

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let mut listed = volumes::list_with_sizes(client).await?;
    let units = super::owners::with_volumes(client, &options.units).await?;
    // a volume outlasts its unit
    let has_volume = |unit: &&UnitArgument| {
        let mut users = listed.volumes.iter().flat_map(|volume| &volume.units);
        users.any(|user| is_selected(client.namespace(), std::slice::from_ref(unit), user))
    };
    for unit in units.iter().filter(|unit| !has_volume(unit)) {
        require_unit(client, unit).await?;
    }
    listed.volumes.retain(|volume| {
        units.is_empty()
            || volume
                .units
                .iter()
                .any(|unit| is_selected(client.namespace(), &units, unit))
    });
    if matches!(options.output, Some(OutputFormat::Json)) {
        return Ok(output::print_json(&listed.volumes)?);
    }
    // scripts keep the columns that they know
    let is_verified = listed
        .volumes
        .iter()
        .any(|volume| volume.verify_time.is_some());
    let header = [
        "UNIT",
        "VOLUME",
        "MACHINE",
        "STATE",
        "MODE",
        "SIZE",
        "REPLICAS",
        "BACKUP",
        table::title_if(is_verified, "VERIFIED"),
        table::title_if(std::io::stdout().is_terminal(), "PROTECTION"),
    ];
    let rows = listed
        .volumes
        .iter()
        .map(|volume| row(volume, options.full));
    output::print(&table::with_header(header, rows));
    for problem in listed.volumes.iter().flat_map(|volume| &volume.problems) {
        volumes::warn(problem);
    }
    for (machine, error) in &listed.errors {
        output::eprint(&format!("No sizes from machine {machine:.8}: {error}"));
    }
    Ok(())
}

fn row(volume: &Volume, full: bool) -> [String; 10] {
    let machine = |id: &str| format::machine_id(id, full);
    let time = timestamp::format_seconds;
    [
        or_dash(&volume.units.join(",")),
        volume.directory().to_owned(),
        machine(&volume.machine_id),
        volume.describe_state(machine, time),
        or_dash(&volume.mode),
        or_dash(&volume.size_bytes.map(format_size).unwrap_or_default()),
        or_dash(&volume.describe_replicas(machine)),
        or_dash(&volume.backup_time.map(time).unwrap_or_default()),
        or_dash(&volume.verify_time.map(time).unwrap_or_default()),
        or_dash(&volume.protection.to_string()),
    ]
}
