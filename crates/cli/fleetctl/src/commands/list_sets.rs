//! `fleetctl list-sets`: lists the sets with their latest deployments.

use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v2::{Deployment, Set};
use clap::Args;
use client::Client;
use terminal::format::or_dash;

use crate::args::TableOptions;
use crate::listing::{Column, Listing};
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
    ("set", |set, _| set.name.clone()),
    ("units", |set, _| set.units.to_string()),
    ("down", |set, _| set.down.to_string()),
    ("deployment", |set, _| {
        latest(set, |deployment| deployment.number.to_string())
    }),
    ("outcome", |set, _| {
        latest(set, |deployment| deployment.state.to_string())
    }),
    ("time", |set, _| {
        latest(set, |deployment| timestamp::format_seconds(deployment.time))
    }),
    ("author", |set, _| {
        latest(set, |deployment| deployment.author.clone())
    }),
    ("commit", |set, full| {
        if full {
            latest(set, |deployment| deployment.commit.clone())
        } else {
            latest(set, Deployment::short_commit)
        }
    }),
    ("message", |set, _| latest(set, Deployment::description)),
];

fn latest(set: &Set, cell: fn(&Deployment) -> String) -> String {
    or_dash(&set.deployment.as_ref().map(cell).unwrap_or_default())
}

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let listing = Listing::new(&COLUMNS, &options.table).select(&options.fields)?;
    let mut sets = client.sets().await.context("Error retrieving sets")?;
    sets.retain(|set| client.namespace().contains(&set.name));
    listing.print_objects(&sets, "No sets; \"fleetctl apply DIR\" creates one")?;
    Ok(ExitCode::SUCCESS)
}
