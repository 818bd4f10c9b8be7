//! `fleetctl resolve NAME`: shows the answer for a DNS name of the cluster, and the reason for it.

use std::process::ExitCode;

use anyhow::Context as _;
use api_types::v2::{NamedUnit, Resolution};
use clap::Args;
use client::Client;
use terminal::format::short_machine;
use terminal::{output, table};

use crate::args::OutputFormat;

/// Look up a DNS name in fleet.internal, and explain the answer
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// DNS name, with or without .fleet.internal, or the name of a unit
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
}

const HELP: &str = "\
The exit code is 1 if the name has no address and no port.

Examples:
  fleetctl resolve web
  fleetctl resolve _http._tcp.web.fleet.internal
  fleetctl resolve web@1.service";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let resolution = client
        .resolve(&options.name, client.namespace().get())
        .await;
    let resolution = resolution.with_context(|| format!("Error resolving {}", options.name))?;
    if options.output == OutputFormat::Json {
        output::print_json(&resolution)?;
    } else {
        output::print(&describe(&resolution));
    }
    let is_empty = resolution.addresses.is_empty() && resolution.ports.is_empty();
    Ok(ExitCode::from(u8::from(is_empty)))
}

fn describe(resolution: &Resolution) -> String {
    let Resolution { name, reason, .. } = resolution;
    if name.is_empty() {
        return model::escape::cell(reason).into_owned();
    }
    let mut lines = vec![format!("{name}: {reason}")];
    lines.extend(
        resolution
            .addresses
            .iter()
            .map(|address| format!("  address {address}")),
    );
    lines.extend(
        resolution
            .ports
            .iter()
            .map(|port| format!("  port    {port}")),
    );
    let mut text = model::escape::text(&lines.join("\n")).into_owned();
    if !resolution.units.is_empty() {
        let header = ["UNIT", "MACHINE", "LISTED", "REASON"];
        text += "\n\n";
        text += &table::with_header(header, resolution.units.iter().map(row));
    }
    text
}

fn row(unit: &NamedUnit) -> [String; 4] {
    let machine = short_machine(&unit.machine_id);
    let listed = if unit.listed { "yes" } else { "no" };
    [
        unit.unit.clone(),
        machine,
        listed.to_owned(),
        unit.reason.clone(),
    ]
}
