//! `fleetctl forget MACHINE...`: reschedules the units of lost machines.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{Proposal, StickyUnit};
use clap::Args;
use client::Client;
use terminal::{format, output};

use crate::machines::{self, Machines};

/// Stop waiting for lost machines, and reschedule their units
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Lost machines: name or ID prefix
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<String>,
    /// Confirm that the machines are off: start their fenced units elsewhere at once
    #[arg(long)]
    powered_off: bool,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long)]
    full: bool,
}

const HELP: &str = "\
The units of a lost machine are rescheduled automatically, except in these cases:
  - the unit has Sticky= or MoveDelaySec=, or the machine has a grace period
  - many machines were lost at once, which looks like a network failure
\"fleetctl forget\" reschedules them immediately. Sticky units start without their data.

A unit with Fence=yes still waits until the machine must have stopped it. --powered-off ends that
wait. Check first that the machine is off: otherwise the unit runs twice.

Examples:
  fleetctl forget 113f16a7
  fleetctl forget web-3 --powered-off";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let failed = "Unable to forget";
    let lost = client.lost_machines().await.context(failed)?;
    let known = Machines::new(client.machine_summaries().await.context(failed)?, lost);
    // find all machines before forgetting the first one
    let mut ids = Vec::new();
    for text in &options.machines {
        let found = if options.powered_off {
            // Search all machines, because one may still hold up a fenced unit when it is no longer
            // listed as lost. The server refuses live machines.
            machines::select(&known.all, text)?
        } else {
            known.lost(text)?
        };
        let hint = "\"fleetctl events --kind machine-lost\" shows them";
        let machine = found.with_context(|| format!("No lost machine matches {text:?}; {hint}"))?;
        ids.push(machine.id);
    }
    let changes = Proposal {
        forget: ids,
        ..Proposal::default()
    };
    crate::proposal::warn(client, &changes).await?;
    for id in &changes.forget {
        let mut results = vec![format!(
            "Machine {} forgotten",
            format::machine_id(id, options.full)
        )];
        if let Some(machine) = known.loss_of(id).filter(|lost| lost.retained_units > 0) {
            results.push(format!(
                "rescheduling {}",
                format::unit_count(machine.retained_units)
            ));
            if let Some(data) = StickyUnit::describe_data(&machine.sticky_units) {
                let machine = format::machine_id(id, options.full);
                output::eprint(&format!(
                    "This leaves {data} behind on {machine} (Sticky=yes)"
                ));
            }
        }
        if options.powered_off {
            let off = client.forget_powered_off(id).await.context(failed)?;
            let units = off.released_units;
            if !units.is_empty() {
                results.push(format!("{} may start elsewhere", format::names(&units)));
            }
        } else {
            client.forget_machine(id).await.context(failed)?;
        }
        output::print(&results.join("; "));
    }
    Ok(ExitCode::SUCCESS)
}
