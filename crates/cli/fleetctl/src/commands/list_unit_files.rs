//! `fleetctl list-unit-files`: lists the units of the cluster, one row per unit.

use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v1;
use api_types::warning::WarningKind;
use clap::Args;
use client::{Client, is_global, unit_file};
use terminal::format::{MachineAddresses, or_dash};
use terminal::{output, warnings};
use unitfile::UnitFile;

use crate::args::{OutputFormat, TableOptions};
use crate::listing::{Column, Listing};
use crate::unit_argument::{for_list, is_selected, parse_arguments};
use crate::wait;

/// List unit files and their desired states
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Show only these units (names or patterns)
    units: Vec<String>,
    /// Comma-separated columns
    #[arg(long, default_value = "unit,hash,dstate,state,target")]
    fields: String,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
}

const HELP: &str = "Fields: unit, hash, dstate, state, target, global, desc";

/// A unit with its parsed unit file.
struct Row {
    unit: v1::Unit,
    file: Option<UnitFile>,
    global: bool,
    target: String,
}

const COLUMNS: [Column<Row>; 8] = [
    ("unit", |row, _| or_dash(&row.unit.name)),
    ("hash", hash),
    ("dstate", |row, _| or_dash(&row.unit.desired_state)),
    ("state", |row, _| or_dash(&row.unit.current_state)),
    ("target", |row, _| row.target.clone()),
    ("tmachine", |row, _| row.target.clone()),
    ("global", |row, _| row.global.to_string()),
    ("desc", |row, _| description(row)),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let mut listing = Listing::new(&COLUMNS, &options.table).select(&options.fields)?;
    if listing.has("tmachine") {
        warnings::warn(
            &WarningKind::Deprecated
                .says("The \"tmachine\" field is deprecated. Use \"target\" instead"),
        );
    }
    let failed = "Error retrieving list of units from repository";
    let mut units = client.units().await.context(failed)?;
    let mut missing = parse_arguments(client.namespace(), &options.units);
    missing.retain(|argument| !units.iter().any(|unit| argument.matches(&unit.name)));
    if !missing.is_empty() {
        wait::until_deployed(client, &missing).await;
        units = client.units().await.context(failed)?;
    }
    let selection = for_list(client, &options.units).await?;
    units.retain(|unit| is_selected(client.namespace(), &selection, &unit.name));
    if options.table.output == OutputFormat::Json {
        output::print_json(&units)?;
        return Ok(ExitCode::SUCCESS);
    }

    let shows_machine = listing.has("target") || listing.has("tmachine");
    let any_scheduled = units.iter().any(|unit| !unit.machine_id.is_empty());
    let machines = if shows_machine && any_scheduled {
        client.machines().await.context(failed)?
    } else {
        Vec::new()
    };
    let addresses = MachineAddresses::new(machines);
    let row = |mut unit: v1::Unit| {
        let file = unit_file(&unit).ok();
        let global = file.iter().any(|file| is_global(&unit.name, file));
        let target = if global {
            unit.current_state.clear();
            "global".to_owned()
        } else {
            addresses.machine(&unit.machine_id, options.table.full)
        };
        Row {
            unit,
            file,
            global,
            target,
        }
    };
    listing.print(&Vec::from_iter(units.into_iter().map(row)));
    Ok(ExitCode::SUCCESS)
}

fn hash(row: &Row, full: bool) -> String {
    match (&row.file, full) {
        (Some(file), true) => file.hash().to_string(),
        (Some(file), false) => file.hash().short(),
        (None, _) => "-".to_owned(),
    }
}

/// The first `Description=` of the unit file.
fn description(row: &Row) -> String {
    let mut all = row
        .file
        .iter()
        .flat_map(|file| file.values("Unit", "Description"));
    or_dash(all.next().unwrap_or_default())
}
