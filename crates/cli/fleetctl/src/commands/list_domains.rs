//! `fleetctl list-domains`: lists what the front serves.

use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v2::{DomainStatus, RequestCounts};
use clap::Args;
use client::Client;
use terminal::format::{or_dash, short_id};
use terminal::output;

use crate::args::{OutputFormat, TableOptions};
use crate::domains;
use crate::listing::{Column, Listing};

const DEFAULT_FIELDS: &str = "url,set,ready,certificate,units";
/// What a terminal shows in their place.
const FIELDS_FOR_PEOPLE: &str = "url,set,ready,requests,errors,slow,certificate,units";

const HELP: &str = "\
The columns requests, errors and slow count the last hour: all requests, those with a server error,
and those that took more than a second. A terminal shows them by default.

Example:
  fleetctl list-domains --fields=url,requests,errors";

/// List the domains with their units and certificates
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Comma-separated columns
    #[arg(long, default_value = DEFAULT_FIELDS)]
    fields: String,
    /// Table format.
    #[command(flatten)]
    table: TableOptions,
}

const COLUMNS: [Column<DomainStatus>; 8] = [
    ("url", |domain, _| domain.url.clone()),
    ("set", |domain, _| or_dash(&domain.set)),
    ("ready", |domain, _| domain.ready()),
    ("certificate", |domain, _| domains::certificate(domain)),
    ("units", |domain, _| {
        or_dash(&model::text::names(&Vec::from_iter(
            domain.units.keys().map(String::as_str),
        )))
    }),
    ("requests", |domain, _| count(domain, |it| it.requests)),
    ("errors", |domain, _| count(domain, |it| it.server_errors)),
    ("slow", |domain, _| count(domain, |it| it.slow)),
];

fn count(domain: &DomainStatus, select: fn(RequestCounts) -> u64) -> String {
    let traffic = domain.traffic.as_ref();
    traffic.map_or("-".to_owned(), |it| select(it.last_hour).to_string())
}

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let listing = Listing::new(&COLUMNS, &options.table);
    let is_for_people = options.fields == DEFAULT_FIELDS && listing.is_for_people();
    let listing = listing.select(if is_for_people {
        FIELDS_FOR_PEOPLE
    } else {
        &options.fields
    })?;
    let has_counts = options.table.output == OutputFormat::Json
        || ["requests", "errors", "slow"]
            .iter()
            .any(|name| listing.has(name));
    let request = if has_counts {
        client.front_with_traffic(&[])
    } else {
        client.front()
    };
    let mut front = request.await.context("Error retrieving domains")?;
    if let Some(namespace) = client.namespace().get() {
        front
            .domains
            .retain(|domain| domain.units.keys().any(|unit| namespace.contains(unit)));
    }
    listing.print_objects(
        &front.domains,
        "No domains; a service gets one with Domain= in [X-Fleet]",
    )?;
    for (machine, error) in &front.uncounted {
        output::eprint(&format!(
            "Note: the counts lack the front on {}: {error}",
            short_id(machine)
        ));
    }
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
