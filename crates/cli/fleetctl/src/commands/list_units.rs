//! `fleetctl list-units`: lists units on machines, one row per unit and machine.
//!
//! In a pipe the output is that of fleet 1.0. On a terminal it also has the units that wait for a
//! machine, and begins with what needs attention.

mod filter;
mod overview;
mod row;
mod usage;

use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v2::{UnitStatus, UnitSummary};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::Client;
use model::{Activity, Requirements};
use terminal::format::{MachineAddresses, or_dash, unit_count};
use terminal::output;

use self::filter::Filter;
use self::row::{PENDING, Row};
use crate::args::{OutputFormat, TableOptions};
use crate::listing::{Column, Listing};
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
    /// Also show memory and CPU time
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
    ("unit", |row, _| or_dash(&row.state.name)),
    ("machine", |row, _| row.machine.clone()),
    ("active", |row, _| row.state.systemd_active_state.clone()),
    ("sub", |row, _| row.state.systemd_sub_state.clone()),
    ("load", |row, _| row.state.systemd_load_state.clone()),
    ("hash", |row, full| hash(&row.state.hash, full)),
    ("address", |row, _| or_dash(&row.addresses.join(","))),
    ("memory", |row, _| or_dash(&usage::memory(row))),
    ("cpu", |row, _| or_dash(&usage::cpu(row))),
    ("activity", |row, _| {
        row.activity.map_or(PENDING, Activity::as_str).to_owned()
    }),
    ("restarts", |row, _| row.restarts.to_string()),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let (fields, table) = (
        options.fields.as_deref().unwrap_or(DEFAULT_FIELDS),
        &options.table,
    );
    let mut listing = Listing::new(&COLUMNS, table).select(fields)?;
    let has_usage_field = listing.has("memory") || listing.has("cpu");
    if options.usage && !has_usage_field {
        listing = Listing::new(&COLUMNS, table).select(&format!("{fields},memory,cpu"))?;
    }
    let filter = Filter::new(client, options).await?;
    let is_json = table.output == OutputFormat::Json;
    if is_json && !options.usage {
        output::print_json(&unit_statuses(client, &filter).await?)?;
        return Ok(ExitCode::SUCCESS);
    }
    let is_overview = listing.is_for_people() && options.fields.is_none();
    let has_details = is_json || is_overview || listing.has("activity") || listing.has("restarts");
    let (rows, orphans) = tokio::join!(
        rows(client, &filter, has_details),
        orphans::find(client, |_| true)
    );
    let mut rows = rows?;
    if options.usage || has_usage_field {
        usage::add(client, &mut rows).await?;
    }
    if is_json {
        // with `--usage`, the JSON has only the usage; the statuses were handled above
        output::print_json(&Vec::from_iter(rows.iter().flat_map(|row| &row.usage)))?;
        return Ok(ExitCode::SUCCESS);
    }
    if is_overview {
        overview::print(rows, table);
    } else {
        if listing.has("machine") && !rows.is_empty() {
            let machines = MachineAddresses::new(client.machines().await.context(FAILED)?);
            for row in &mut rows {
                row.machine = machines.machine(&row.state.machine_id, table.full);
            }
        }
        if listing.has("address") {
            add_addresses(client, &mut rows).await?;
        }
        listing.print(&rows);
        if !has_details && std::io::stderr().is_terminal() && !table.no_legend {
            report_pending(client, &filter).await;
        }
    }
    output::eprint(&orphans.unwrap_or_default());
    Ok(ExitCode::SUCCESS)
}

/// Gives the rows the addresses of their unit files (`Address=`), even if the units are down.
async fn add_addresses(client: &Client, rows: &mut [Row]) -> anyhow::Result<()> {
    let files = client.unit_files().await.context(FAILED)?;
    for row in rows {
        if let Some((name, file)) = files.get_key_value(row.state.name.as_str()) {
            let addresses = Requirements::from_unit_file(name, file).addresses;
            row.addresses = addresses.iter().map(ToString::to_string).collect();
        }
    }
    Ok(())
}

/// Returns the rows that match the filter.
///
/// As in fleet 1.0, pending units are normally left out. They are included if the filter selects
/// states, or with `has_details`: the output then has information that fleet 1.0 lacks.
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

/// Prints how many pending units the list has left out.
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
