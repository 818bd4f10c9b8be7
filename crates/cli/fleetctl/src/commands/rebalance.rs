//! `fleetctl rebalance`: plans moves that even out the load of the machines, and has the leader make them.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{Proposal, Rebalance, Rebalancing};
use clap::Args;
use client::Client;
use model::operation::REBALANCE;
use terminal::format::MachineAddresses;
use terminal::{output, table, warnings};

use super::exit_code;
use crate::args::OutputFormat;
use crate::interruption::{self, Interruption};
use crate::wait::until_operation_ends;

/// Plan moves that balance the load of the machines, and make them with --apply
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Make the moves, one at a time
    #[arg(long)]
    apply: bool,
    /// With --apply, return immediately; the leader makes the moves
    #[arg(long, requires = "apply")]
    no_block: bool,
    /// Make no further moves of the rebalance in progress
    #[arg(long, conflicts_with_all = ["apply", "max_moves"])]
    cancel: bool,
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

The leader makes the moves, and stops at the first failure. Ctrl-C or SIGTERM cancels the remaining
moves. After --no-block or a lost connection, the leader continues; --apply waits for it again.

Examples:
  fleetctl rebalance
  fleetctl rebalance --max-moves 10 --apply";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    if options.cancel {
        cancel(client, output::print).await?;
        return Ok(ExitCode::SUCCESS);
    }
    if options.apply {
        return apply(client, options).await;
    }
    let plan = client.rebalance(options.max_moves).await;
    print_plan(
        client,
        &plan.context("Unable to plan a rebalance")?,
        options,
    )
    .await?;
    Ok(ExitCode::SUCCESS)
}

/// Begins a rebalance, or joins the rebalance in progress. A signal cancels the rebalance only if
/// this command has begun it.
async fn apply(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    if warnings::policy().strict {
        // warnings are errors now, so ask for them before the first unit moves
        let plan = client.rebalance(options.max_moves).await;
        warn_of_data(client, &plan.context("Unable to plan a rebalance")?).await?;
    }

    // a signal that arrives during the request must cancel it, too
    let mut interruption = Interruption::catch()?;
    let begun = client.begin_rebalance(options.max_moves).await;
    let begun = begun.context("Unable to rebalance")?;
    let is_own = !begun.joined;
    tokio::select! {
        succeeded = complete_moves(client, begun, options) => Ok(exit_code(succeeded?)),
        signal = interruption.next() => {
            if is_own {
                cancel(client, output::eprint).await?;
            }
            Ok(ExitCode::from(interruption::exit_code(signal)))
        }
    }
}

async fn cancel(client: &Client, print: fn(&str)) -> anyhow::Result<()> {
    let cancelled = client.cancel_operation(REBALANCE).await;
    cancelled.context("Unable to cancel the rebalance")?;
    print("Rebalance cancelled");
    Ok(())
}

/// Waits for the leader's moves, and returns whether all succeeded.
async fn complete_moves(
    client: &Client,
    begun: Rebalancing,
    options: &Options,
) -> anyhow::Result<bool> {
    let print: fn(&str) = match options.output {
        OutputFormat::Json => output::eprint,
        OutputFormat::Text => output::print,
    };
    let continues = "The rebalance continues; \"fleetctl rebalance --cancel\" ends it";
    print_plan(client, &begun.plan, options)
        .await
        .context(continues)?;
    if begun.joined {
        let author = &begun.operation.author;
        output::eprint(&format!("A rebalance by {author} is in progress"));
    }
    if options.no_block {
        return Ok(true);
    }
    let outcome = until_operation_ends(client, begun.operation, None, print).await;
    Ok(outcome.context(continues)?.has_succeeded())
}

async fn print_plan(client: &Client, plan: &Rebalance, options: &Options) -> anyhow::Result<()> {
    let addresses = MachineAddresses::new(client.machines().await?);
    match options.output {
        OutputFormat::Json => output::print_json(plan)?,
        OutputFormat::Text => output::print(&format_plan(plan, &addresses, options)),
    }
    warn_of_data(client, plan).await
}

async fn warn_of_data(client: &Client, plan: &Rebalance) -> anyhow::Result<()> {
    let moves = plan
        .moves
        .iter()
        .map(|step| (step.unit.clone(), step.to.clone()))
        .collect();
    crate::proposal::warn(
        client,
        &Proposal {
            moves,
            ..Proposal::default()
        },
    )
    .await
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
