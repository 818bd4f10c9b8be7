//! `fleetctl runs [UNIT...]`: lists the last runs of jobs.

use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::UnitRun;
use clap::Args;
use client::Client;
use model::run::MAX_RUNS;
use terminal::color::Color;
use terminal::format::{duration, machine_id, or_dash};
use terminal::{output, table, terminal_table};

use crate::args::{OutputFormat, TableOptions};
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

const HEADER: [&str; 6] = [
    "UNIT", "STARTED", "MACHINE", "DURATION", "RESULT", "MESSAGE",
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let units = checked_names(client, &options.units).await?;
    let is_overview = units.is_empty();
    let selected = client.namespace().or_all(&units);
    let runs = client.runs(&selected, if is_overview { 1 } else { MAX_RUNS });
    let mut runs = runs.await.context("Error retrieving runs")?;
    if is_overview {
        runs.sort_by_key(|it| !it.run.result.is_failure());
    }
    let format = &options.table;
    if format.output == OutputFormat::Json {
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
    } else if std::io::stdout().is_terminal() && !format.no_legend {
        let rows = runs.iter().map(|it| terminal_table::Row {
            cells: cells(it, format.full),
            color: it.run.result.is_failure().then_some(Color::Red),
        });
        terminal_table::print(&HEADER, rows.collect());
    } else {
        let header = (!format.no_legend).then(|| HEADER.map(str::to_owned).to_vec());
        let rows = runs.iter().map(|it| cells(it, format.full));
        output::print(&table::render(&Vec::from_iter(
            header.into_iter().chain(rows),
        )));
    }
    Ok(ExitCode::SUCCESS)
}

fn cells(row: &UnitRun, full: bool) -> Vec<String> {
    let run = &row.run;
    vec![
        row.unit.clone(),
        timestamp::format(run.started, full),
        machine_id(&row.machine_id, full),
        or_dash(&run.duration().map(duration).unwrap_or_default()),
        run.result.as_str().to_owned(),
        or_dash(&run.message()),
    ]
}
