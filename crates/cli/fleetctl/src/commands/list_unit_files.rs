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
use crate::columns::{self, Column, Context};
use crate::unit_argument::{is_selected, parse_arguments};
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
}

const COLUMNS: [Column<Row>; 8] = [
    Column::new("unit", |row, _| or_dash(&row.unit.name)),
    Column::new("hash", hash),
    Column::new("dstate", |row, _| or_dash(&row.unit.desired_state)),
    Column::new("state", |row, _| state(row)),
    Column::new("target", target),
    Column::new("tmachine", target),
    Column::new("global", |row, _| row.global.to_string()),
    Column::new("desc", |row, _| description(row)),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let columns = columns::select(&COLUMNS, &options.fields)?;
    if columns::is_selected(&columns, "tmachine") {
        warnings::warn(
            &WarningKind::Deprecated
                .says("The \"tmachine\" field is deprecated. Use \"target\" instead"),
        );
    }
    let failed = "Error retrieving list of units from repository";
    let mut units = client.units().await.context(failed)?;
    let selection = parse_arguments(client.namespace(), &options.units);
    let mut missing = selection.clone();
    missing.retain(|argument| !units.iter().any(|unit| argument.matches(&unit.name)));
    if !missing.is_empty() {
        wait::until_created(client, &missing).await;
        units = client.units().await.context(failed)?;
    }
    units.retain(|unit| is_selected(client.namespace(), &selection, &unit.name));
    if options.table.output == OutputFormat::Json {
        output::print_json(&units)?;
        return Ok(ExitCode::SUCCESS);
    }
    let has_column = |name| columns::is_selected(&columns, name);
    let shows_machine = has_column("target") || has_column("tmachine");
    let any_scheduled = units.iter().any(|unit| !unit.machine_id.is_empty());
    let machines = if shows_machine && any_scheduled {
        client.machines().await.context(failed)?
    } else {
        Vec::new()
    };
    let rows: Vec<Row> = units.into_iter().map(Row::new).collect();
    let context = Context {
        full: options.table.full,
        addresses: MachineAddresses::new(machines),
        ..Context::default()
    };
    columns::print(&columns, &rows, &context, &options.table);
    Ok(ExitCode::SUCCESS)
}

impl Row {
    fn new(unit: v1::Unit) -> Self {
        let file = unit_file(&unit).ok();
        let global = file
            .as_ref()
            .is_some_and(|file| is_global(&unit.name, file));
        Row { unit, file, global }
    }
}

fn hash(row: &Row, context: &Context) -> String {
    match (&row.file, context.full) {
        (Some(file), true) => file.hash().to_string(),
        (Some(file), false) => file.hash().short(),
        (None, _) => "-".to_owned(),
    }
}

fn state(row: &Row) -> String {
    if row.global {
        "-".to_owned()
    } else {
        or_dash(&row.unit.current_state)
    }
}

fn target(row: &Row, context: &Context) -> String {
    if row.global {
        "global".to_owned()
    } else {
        let machine_id = &row.unit.machine_id;
        context.addresses.machine(machine_id, context.full)
    }
}

/// The first `Description=` of the unit file.
fn description(row: &Row) -> String {
    let Some(file) = &row.file else {
        return "-".to_owned();
    };
    let first = file.values("Unit", "Description").next();
    or_dash(first.unwrap_or_default())
}
