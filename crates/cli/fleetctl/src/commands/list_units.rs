//! `fleetctl list-units`: lists units on machines, one row per unit and machine.
//!
//! In a pipe the output is that of fleet 1.0. On a terminal it also has the units that wait for a
//! machine, and begins with what needs attention.

mod filter;
mod overview;
mod row;
mod usage;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v2::{UnitStatus, UnitSummary};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::{Client, unit_file};
use model::{Activity, Requirements};
use terminal::format::{MachineAddresses, or_dash, unit_count};
use terminal::output;
use unitfile::UnitName;

use self::filter::Filter;
use self::row::{PENDING, Row};
use crate::args::{OutputFormat, TableOptions};
use crate::columns::{self, Column, Context, is_selected};
use crate::orphans;

/// List units and their states on each machine
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Show only these units (names or patterns)
    units: Vec<String>,
    /// Show only units in one of these states, such as failed, pending or running
    #[arg(long, value_name = "STATE", value_delimiter = ',')]
    state: Vec<String>,
    /// Show only units with one of these activities, such as running or finished
    #[arg(long, value_name = "ACTIVITY", value_delimiter = ',', value_parser = activity_parser())]
    activity: Vec<Activity>,
    /// Show only the units of this machine (name or ID prefix)
    #[arg(short = 'm', long, value_name = "MACHINE")]
    machine: Option<String>,
    /// Also show memory and processor time
    #[arg(long)]
    usage: bool,
    /// Comma-separated columns [default in a pipe: unit,machine,active,sub]
    #[arg(long)]
    fields: Option<String>,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
}

const HELP: &str =
    "Fields: unit, machine, active, sub, load, hash, address, memory, cpu, activity, restarts";

fn activity_parser() -> impl TypedValueParser<Value = Activity> {
    PossibleValuesParser::new(Activity::ALL.map(Activity::as_str)).try_map(|name| name.parse())
}

const DEFAULT_FIELDS: &str = "unit,machine,active,sub";
const FAILED: &str = "Error retrieving list of units from repository";

const COLUMNS: [Column<Row>; 11] = [
    Column::new("unit", |row, _| or_dash(&row.state.name)),
    Column::new("machine", |row, context| {
        let addresses = &context.addresses;
        addresses.machine(&row.state.machine_id, context.full)
    }),
    Column::new("active", |row, _| row.state.systemd_active_state.clone()),
    Column::new("sub", |row, _| row.state.systemd_sub_state.clone()),
    Column::new("load", |row, _| row.state.systemd_load_state.clone()),
    Column::new("hash", |row, context| hash(&row.state.hash, context.full)),
    Column::new("address", |row, context| {
        let addresses = context.unit_addresses.get(&row.state.name);
        or_dash(addresses.map_or("", String::as_str))
    }),
    Column::new("memory", |row, _| or_dash(&usage::memory(row))),
    Column::new("cpu", |row, _| or_dash(&usage::cpu(row))),
    Column::new("activity", |row, _| {
        row.activity.map_or(PENDING, Activity::as_str).to_owned()
    }),
    Column::new("restarts", |row, _| row.restarts.to_string()),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let fields = options.fields.as_deref();
    let mut columns = columns::select(&COLUMNS, fields.unwrap_or(DEFAULT_FIELDS))?;
    let has_usage_field = is_selected(&columns, "memory") || is_selected(&columns, "cpu");
    if options.usage && !has_usage_field {
        columns.extend(columns::select(&COLUMNS, "memory,cpu")?);
    }
    let filter = Filter::new(client, options).await?;
    if options.table.output == OutputFormat::Json {
        let statuses = unit_statuses(client, &filter).await?;
        if options.usage {
            let mut rows: Vec<Row> = statuses
                .iter()
                .flat_map(Row::of_unit)
                .filter(|row| filter.matches(row))
                .collect();
            usage::add(client, &mut rows).await?;
            output::print_json(&Vec::from_iter(rows.iter().flat_map(|row| &row.usage)))?;
        } else {
            output::print_json(&statuses)?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    let is_overview =
        std::io::stdout().is_terminal() && fields.is_none() && !options.table.no_legend;
    let has_details =
        is_overview || is_selected(&columns, "activity") || is_selected(&columns, "restarts");
    let (rows, orphans) = tokio::join!(rows(client, &filter, has_details), client.orphans());
    let mut rows = rows?;
    if options.usage || has_usage_field {
        usage::add(client, &mut rows).await?;
    }
    if is_overview {
        overview::print(rows, options.table.full);
    } else {
        let any_machine = rows.iter().any(|row| !row.state.machine_id.is_empty());
        let machines = if is_selected(&columns, "machine") && any_machine {
            client.machines().await.context(FAILED)?
        } else {
            Vec::new()
        };
        let unit_addresses = if is_selected(&columns, "address") {
            unit_addresses(client).await?
        } else {
            BTreeMap::new()
        };
        let context = Context {
            full: options.table.full,
            unit_addresses,
            addresses: MachineAddresses::new(machines),
            ..Context::default()
        };
        columns::print(&columns, &rows, &context, &options.table);
        if !has_details && std::io::stderr().is_terminal() && !options.table.no_legend {
            report_pending(client, &filter).await;
        }
    }
    // a server without API v2 does not list orphans
    if let Some(description) = orphans::describe(&orphans.unwrap_or_default()) {
        output::eprint(&description);
    }
    Ok(ExitCode::SUCCESS)
}

/// The addresses that follow units (`Address=`), by the name of the unit.
async fn unit_addresses(client: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let mut addresses = BTreeMap::new();
    for unit in client.units().await.context(FAILED)? {
        // other clients may have stored units that cannot be read
        if let (Ok(name), Ok(file)) = (UnitName::parse(&unit.name), unit_file(&unit)) {
            let of_unit: Vec<String> = Requirements::from_unit_file(&name, &file)
                .addresses
                .iter()
                .map(ToString::to_string)
                .collect();
            addresses.insert(unit.name, of_unit.join(","));
        }
    }
    Ok(addresses)
}

/// The rows that match. fleet 1.0 does not list units that wait for a machine: they are only included
/// if the list has details that fleet 1.0 does not have, or if the states are selected.
async fn rows(client: &Client, filter: &Filter, has_details: bool) -> anyhow::Result<Vec<Row>> {
    let rows: Vec<Row> = if has_details || filter.has_states() {
        let statuses = unit_statuses(client, filter).await?;
        statuses.iter().flat_map(Row::of_unit).collect()
    } else {
        let states = client.unit_states(None).await.context(FAILED)?;
        states.into_iter().map(Row::from).collect()
    };
    let matching = rows.into_iter().filter(|row| filter.matches(row));
    Ok(matching.collect())
}

/// Mentions pending units, which the list does not have, as in fleet 1.0.
async fn report_pending(client: &Client, filter: &Filter) {
    // a server without API v2 does not have the summaries
    let units = client.unit_summaries().await.unwrap_or_default();
    let is_pending = |unit: &&UnitSummary| unit.is_pending() && filter.matches_pending(&unit.name);
    let count = units.iter().filter(is_pending).count();
    if count > 0 {
        output::eprint(&format!(
            "Not listed: {} without a machine; see \"fleetctl list-units --state pending\"",
            unit_count(count)
        ));
    }
}

/// The status of each unit that has a matching row.
async fn unit_statuses(client: &Client, filter: &Filter) -> anyhow::Result<Vec<UnitStatus>> {
    let mut statuses = client.unit_statuses().await.context(FAILED)?;
    statuses.retain(|status| Row::of_unit(status).iter().any(|row| filter.matches(row)));
    Ok(statuses)
}

fn hash(hash: &str, full: bool) -> String {
    let digits = if full { hash.len() } else { 7 };
    or_dash(&hash.chars().take(digits).collect::<String>())
}
