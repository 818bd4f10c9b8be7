//! `fleetctl list-domains`: lists what the front serves.

use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v2::DomainStatus;
use clap::Args;
use client::Client;
use terminal::format::or_dash;
use terminal::output;

use crate::args::TableOptions;
use crate::domains;
use crate::listing::{Column, Listing};

/// List the domains with their units and certificates
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  fleetctl list-domains --fields=url,certificate")]
pub(crate) struct Options {
    /// Comma-separated columns
    #[arg(long, default_value = "url,set,ready,certificate,units")]
    fields: String,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
}

const COLUMNS: [Column<DomainStatus>; 5] = [
    ("url", |domain, _| domain.url.clone()),
    ("set", |domain, _| or_dash(&domain.set)),
    ("ready", |domain, _| domain.ready()),
    ("certificate", |domain, _| domains::certificate(domain)),
    ("units", |domain, _| {
        or_dash(&model::text::names(&Vec::from_iter(
            domain.units.keys().map(String::as_str),
        )))
    }),
];

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let listing = Listing::new(&COLUMNS, &options.table).select(&options.fields)?;
    let mut front = client.front().await.context("Error retrieving domains")?;
    if let Some(namespace) = client.namespace().get() {
        front
            .domains
            .retain(|domain| domain.units.keys().any(|unit| namespace.contains(unit)));
    }
    listing.print_objects(
        &front.domains,
        "No domains; a service gets one with Domain= in [X-Fleet]",
    )?;
    output::eprint(&domains::problem_lines(&front));
    crate::problems::warn_of_sites(client, |unit| {
        front
            .domains
            .iter()
            .any(|domain| domain.units.contains_key(unit))
    })
    .await;
    Ok(ExitCode::SUCCESS)
}
