//! `fleetctl operations`: lists, follows and cancels the work that takes time.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{Operation, OperationStep};
use clap::Args;
use client::Client;
use model::Phase;
use model::operation::Kind;
use terminal::format::{self, or_dash};
use terminal::{output, table};

use super::exit_code;
use crate::args::{OutputFormat, TableOptions};
use crate::listing::{Column, Listing};
use crate::timestamp;
use crate::wait::until_operation_ends;

/// List, follow or cancel deployments, moves, backups and other operations
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Operation to show, and to follow until it has ended [default: list all]
    #[arg(value_parser = parse_name)]
    number: Option<String>,
    /// Cancel the operation
    #[arg(long, requires = "number")]
    cancel: bool,
    /// Do not wait for the end of the operation
    #[arg(long, requires = "number")]
    no_block: bool,
    /// Comma-separated columns of the list
    #[arg(
        long,
        default_value = "number,kind,subject,state,steps,time,author,detail"
    )]
    fields: String,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
}

const HELP: &str = "\
A cancelled update rolls back; any other operation stops where it is. The exit code is 0 if the
operation has succeeded or, with --cancel, was cancelled.

Examples:
  fleetctl operations
  fleetctl operations 17
  fleetctl operations --cancel 17";

const COLUMNS: [Column<Operation>; 8] = [
    ("number", |operation, _| operation.name()),
    ("kind", |operation, _| or_dash(&operation.kind.to_string())),
    ("subject", |operation, full| match operation.kind.known() {
        Some(Kind::Drain) => format::machine_id(&operation.subject, full),
        _ => or_dash(&operation.subject),
    }),
    ("state", |operation, _| operation.state.to_string()),
    ("steps", |operation, _| operation.progress()),
    ("time", |operation, _| match operation.time {
        0 => or_dash(""),
        time => timestamp::format_seconds(time),
    }),
    ("author", |operation, _| or_dash(&operation.author)),
    ("detail", |operation, _| or_dash(&operation.detail())),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    crate::connect::read_machine_names(client).await;
    let Some(name) = &options.number else {
        return list(client, options).await;
    };
    let is_json = options.table.output == OutputFormat::Json;
    let found = client
        .operation(name)
        .await
        .with_context(|| format!("Unable to find operation {name}"))?;
    let mut operation = Some(found)
        .filter(|operation| client.namespace().contains(&operation.subject))
        .with_context(|| format!("Operation {name} is outside of the namespace"))?;
    if options.cancel {
        client
            .cancel_operation(name)
            .await
            .with_context(|| format!("Unable to cancel operation {name}"))?;
    } else if !is_json && !operation.steps.is_empty() {
        let rows = operation
            .steps
            .iter()
            .map(|step| row(step, options.table.full));
        output::print(&table::with_header(
            ["STEP", "UNIT", "MACHINE", "PROGRESS", "DETAIL"],
            rows,
        ));
    }
    if !options.no_block {
        let print = if is_json {
            output::eprint
        } else {
            output::print
        };
        let ended = until_operation_ends(client, operation, None, print).await;
        operation = ended.with_context(|| format!("Stopped waiting for operation {name}"))?;
    }
    if is_json {
        output::print_json(&operation)?;
    } else if options.cancel && options.no_block {
        output::print(&format!("Triggered operation {name} cancellation"));
    } else {
        let line = format!(
            "Operation {name} {}: {}",
            operation.state,
            operation.detail()
        );
        output::print(line.trim_end_matches(": "));
    }
    let wanted = if options.cancel {
        Phase::Cancelled
    } else {
        Phase::Succeeded
    };
    Ok(exit_code(
        operation.state == wanted || (options.no_block && !operation.has_ended()),
    ))
}

/// Accepts the number of an operation, or the subject of a `scale` or `rebalance`.
fn parse_name(text: &str) -> Result<String, &'static str> {
    text.contains(char::is_alphanumeric)
        .then(|| text.to_owned())
        .ok_or("expected a number from \"fleetctl operations\"")
}

async fn list(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let listing = Listing::new(&COLUMNS, &options.table).select(&options.fields)?;
    let mut all = client
        .operations()
        .await
        .context("Error retrieving operations")?;
    all.retain(|operation| client.namespace().contains(&operation.subject));
    listing.print_objects(&all, "No operations")?;
    Ok(ExitCode::SUCCESS)
}

fn row(step: &OperationStep, full: bool) -> [String; 5] {
    let machine = (!step.machine_id.is_empty()).then(|| format::machine_id(&step.machine_id, full));
    [
        step.action.to_string(),
        step.unit.clone(),
        or_dash(&machine.unwrap_or_default()),
        step.progress.to_string(),
        or_dash(&step.reason),
    ]
}
