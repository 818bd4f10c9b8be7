//! `fleetctl rebalance`: plans moves that even out the load of the machines, and makes them.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::Rebalance;
use clap::Args;
use client::Client;

use super::move_unit::move_and_wait;
use crate::args::OutputFormat;
use crate::format::MachineAddresses;
use crate::{output, table};

/// Plan moves that balance the load of the machines, and make them with --apply
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Make the moves, one at a time
    #[arg(long)]
    apply: bool,
    /// Maximum number of moves
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_moves: Option<u32>,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long)]
    full: bool,
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
}

const HELP: &str = "\
Also moves units to machines that they prefer (Prefer=, Spread=). Units with Sticky=yes stay.

Examples:
  fleetctl rebalance
  fleetctl rebalance --max-moves 10 --apply";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let plan = client
        .rebalance(options.max_moves)
        .await
        .context("Unable to plan a rebalance")?;
    let addresses = MachineAddresses::new(client.machines().await?);
    match options.output {
        OutputFormat::Json => output::print_json(&plan)?,
        OutputFormat::Text => output::print(&format_plan(&plan, &addresses, options)),
    }
    if options.apply {
        for planned in &plan.moves {
            let message = move_and_wait(client, &planned.unit, &planned.to)
                .await?
                .message;
            match options.output {
                OutputFormat::Json => output::eprint(&message),
                OutputFormat::Text => output::print(&message),
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn format_plan(plan: &Rebalance, addresses: &MachineAddresses, options: &Options) -> String {
    let (least, most) = plan.load_before;
    if plan.moves.is_empty() {
        return format!("Nothing to move. Load per machine: {least}-{most}.\n");
    }
    let rows = plan.moves.iter().map(|planned| {
        [
            planned.unit.clone(),
            addresses.machine(&planned.from, options.full),
            addresses.machine(&planned.to, options.full),
        ]
    });
    let (least_after, most_after) = plan.load_after;
    let mut text = table::with_header(["UNIT", "FROM", "TO"], rows);
    text += &format!(
        "Load per machine: {least}-{most} now, {least_after}-{most_after} after rebalancing.\n"
    );
    if !options.apply {
        text += "No units were moved. Use --apply to make these moves.\n";
    }
    text
}
