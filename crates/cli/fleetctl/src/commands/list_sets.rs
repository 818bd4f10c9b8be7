//! `fleetctl list-sets`: lists the sets with their latest deployments.

use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v2::{Deployment, Set};
use clap::Args;
use client::Client;
use terminal::format::or_dash;
use terminal::output;

use crate::args::{OutputFormat, TableOptions};
use crate::columns::{self, Column, Context};
use crate::timestamp;

/// List the sets that apply has created, with their latest deployments
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Comma-separated columns
    #[arg(long, default_value = "set,units,down,deployment,outcome,time,author")]
    fields: String,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
}

const HELP: &str = "\
DOWN counts the units that should run and do not. Further columns: commit, message.

Example:
  fleetctl list-sets --fields=set,outcome,commit";

const COLUMNS: [Column<Set>; 9] = [
    Column::new("set", |set, _| set.name.clone()),
    Column::new("units", |set, _| set.units.to_string()),
    Column::new("down", |set, _| set.down.to_string()),
    Column::new("deployment", |set, _| {
        latest(set, |it| it.number.to_string())
    }),
    Column::new("outcome", |set, _| latest(set, |it| it.state.to_string())),
    Column::new("time", |set, _| {
        latest(set, |it| timestamp::format_seconds(it.time))
    }),
    Column::new("author", |set, _| latest(set, |it| it.author.clone())),
    Column::new("commit", |set, context| {
        if context.full {
            latest(set, |it| it.commit.clone())
        } else {
            latest(set, Deployment::short_commit)
        }
    }),
    Column::new("message", |set, _| latest(set, Deployment::description)),
];

fn latest(set: &Set, cell: fn(&Deployment) -> String) -> String {
    or_dash(&set.deployment.as_ref().map(cell).unwrap_or_default())
}

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let columns = columns::select(&COLUMNS, &options.fields)?;
    let mut sets = client.sets().await.context("Error retrieving sets")?;
    sets.retain(|set| client.namespace().contains(&set.name));
    if options.table.output == OutputFormat::Json {
        output::print_json(&sets)?;
    } else if !sets.is_empty() {
        let context = Context {
            full: options.table.full,
            ..Context::default()
        };
        columns::print(&columns, &sets, &context, &options.table);
    } else if !options.table.no_legend {
        output::eprint("No sets; \"fleetctl apply DIR\" creates one");
    }
    Ok(ExitCode::SUCCESS)
}
