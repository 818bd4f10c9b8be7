//! `fleetctl runs [UNIT...]`: lists the last runs of jobs.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::UnitRun;
use clap::Args;
use client::Client;
use model::run::MAX_RUNS;
use terminal::color::Color;
use terminal::format::{duration, machine_id, or_dash};
use terminal::output;

use crate::args::{OutputFormat, TableOptions};
use crate::listing::{Column, Listing};
use crate::similar_units::checked_names;
use crate::timestamp;

/// Show the last runs of jobs and their results
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Services or their timers (names or patterns)
    units: Vec<String>,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
}

const HELP: &str = "\
A job is a service with Type=oneshot, or one that a timer starts. MESSAGE has the cause of a failure
and the last line that the job has logged.

Examples:
  fleetctl runs                                the latest run of each job, failures first
  fleetctl runs backup                         the last ten runs of backup.service, latest first";

const COLUMNS: [Column<UnitRun>; 6] = [
    ("unit", |row, _| row.unit.clone()),
    ("started", |row, full| {
        timestamp::format(row.run.started, full)
    }),
    ("machine", |row, full| machine_id(&row.machine_id, full)),
    ("duration", |row, _| {
        or_dash(&row.run.duration().map(duration).unwrap_or_default())
    }),
    ("result", |row, _| row.run.result.as_str().to_owned()),
    ("message", |row, _| or_dash(&row.run.message())),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let units = checked_names(client, &options.units).await?;
    let is_overview = units.is_empty();
    let selected = client.namespace().or_all(&units);
    let runs = client.runs(&selected, if is_overview { 1 } else { MAX_RUNS });
    let mut runs = runs.await.context("Error retrieving runs")?;
    if is_overview {
        runs.sort_by_key(|row| !row.run.result.is_failure());
    }
    let mut listing = Listing::new(&COLUMNS, &options.table);
    if options.table.output == OutputFormat::Json {
        output::print_json(&runs)?;
    } else if runs.is_empty() {
        let subject = if is_overview {
            "any unit".to_owned()
        } else {
            units.join(", ")
        };
        output::eprint(&format!(
            "No runs of {subject}; runs are recorded for services with Type=oneshot or a timer"
        ));
    } else if listing.is_for_people() {
        listing.show(&runs, |row| {
            row.run.result.is_failure().then_some(Color::Red)
        });
    } else {
        listing.print(&runs);
    }
    Ok(ExitCode::SUCCESS)
}
