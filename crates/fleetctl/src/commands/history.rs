//! `fleetctl history UNIT`: lists the present version of a unit and the earlier ones.

use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use client::{Client, ClientError};
use fleet::v2::UnitVersion;

use crate::format::or_dash;
use crate::similar_units::unit_not_found;
use crate::unit_argument::find_argument;
use crate::{output, table, timestamp};

/// Show the versions of a unit, with their times and authors
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Unit name
    unit: String,
}

const HELP: &str = "\
The cluster keeps the last five earlier versions. `fleetctl undo` returns to the latest of them.

Example:
  fleetctl history web@1";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let name = find_argument(client, &options.unit).await.name;
    let response = client.unit_versions(&name).await;
    if let Err(ClientError::Api { code: 404, .. }) = response {
        return Err(unit_not_found(client, &name).await);
    }
    let versions = response.with_context(|| format!("Error retrieving the versions of {name}"))?;
    let header = ["VERSION", "SUBMITTED", "AUTHOR"];
    output::print(&table::with_header(header, versions.iter().map(row)));
    Ok(ExitCode::SUCCESS)
}

fn row(version: &UnitVersion) -> [String; 3] {
    let hash = version.hash.get(..7).unwrap_or(&version.hash);
    [
        hash.to_owned(),
        submitted(version),
        or_dash(&version.author),
    ]
}

/// When a version was submitted.
pub(super) fn submitted(version: &UnitVersion) -> String {
    match version.time {
        0 => "-".to_owned(),
        time => timestamp::format(time.saturating_mul(1000), false),
    }
}
