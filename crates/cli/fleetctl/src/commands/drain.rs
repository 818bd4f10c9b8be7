//! `fleetctl drain MACHINE...`: moves the units of machines to other machines.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use api_types::v2::{Cordon, Operation, Proposal};
use clap::Args;
use client::Client;
use futures_util::future::try_join_all;
use terminal::output;
use tokio::time::timeout;

use super::cordon::Reason;
use super::exit_code;
use crate::args::values;
use crate::machines::{MachineArguments, MachineRef, Machines, report_failure, select_all};
use crate::wait::until_operation_ends;

/// Cordon machines and move their units to other machines
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    #[command(flatten)]
    given: MachineArguments,
    #[command(flatten)]
    reason: Reason,
    /// Number of units per machine to move concurrently
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
    max: u32,
    /// Also move units with Sticky=yes; their data stays behind
    #[arg(long)]
    sticky: bool,
    /// Move all remaining units at once after this time, e.g. 10min
    #[arg(long, value_name = "TIME", value_parser = values::time_span)]
    deadline: Option<Duration>,
    /// Return immediately
    #[arg(long)]
    no_block: bool,
}

const HELP: &str = "\
The leader moves the next unit when the previous one has started on its new machine. The drain and
its deadline continue if this command is interrupted; \"fleetctl uncordon\" ends them.

These units are not moved: global units, units that no other machine can run, and units with
Sticky=yes, unless --sticky is given.

The last ready instance of a service moves when another one is ready, or at the deadline. Without
--deadline, the command gives up if the others stay down for a minute.

With several machines, --max applies to each machine and --deadline to all.

Examples:
  fleetctl drain 113f16a7 8d8c2b1f
  fleetctl drain 113f16a7 --max 10 --deadline 10min";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let selection = select_all(client, &options.given.machines, "drain", Machines::live).await?;
    let mut succeeded = selection.complete;
    let mut drains = Vec::new();
    let changes = Proposal {
        drain: selection
            .machines
            .iter()
            .map(|machine| machine.id.clone())
            .collect(),
        sticky: options.sticky,
        ..Proposal::default()
    };
    crate::proposal::warn(client, &changes).await?;
    // start all drains before waiting: units must not move from one of the machines to another
    for machine in selection.machines {
        match report_failure(Drain::start(client, machine, options).await)? {
            Some(drain) => drains.push(drain),
            None => succeeded = false,
        }
    }
    if options.no_block {
        for Drain { machine, .. } in &drains {
            output::print(&format!("Triggered machine {machine} drain"));
        }
        return Ok(exit_code(succeeded));
    }
    let are_drained = wait_for_all(client, &drains, options.deadline).await?;
    Ok(exit_code(succeeded && are_drained))
}

/// Waits until all drains have ended, and prints their results. Returns whether all have succeeded.
async fn wait_for_all(
    client: &Client,
    drains: &[Drain],
    deadline: Option<Duration>,
) -> anyhow::Result<bool> {
    let mut all = try_join_all(drains.iter().map(|drain| drain.wait(client)));
    // this timeout only announces the deadline; the drains continue
    let outcomes = match timeout(deadline.unwrap_or(Duration::MAX), &mut all).await {
        Ok(outcomes) => outcomes,
        Err(_elapsed) => {
            output::eprint("Deadline reached: moving all remaining units now");
            all.await
        }
    };
    let outcomes = outcomes.context("Error waiting for units")?;
    crate::problems::check_endpoints(client, &[]).await;
    let only_copies = crate::volumes::only_copies(client).await;
    let mut succeeded = true;
    for (drain, is_drained) in drains.iter().zip(outcomes) {
        if !is_drained {
            succeeded = false;
            continue;
        }
        let left_behind: Vec<String> = only_copies
            .iter()
            .filter(|volume| volume.machine_id == drain.machine.id)
            .map(|volume| format!("{} ({})", volume.name, volume.units.join(", ")))
            .collect();
        if left_behind.is_empty() {
            output::eprint(&format!("Machine {} drained", drain.machine));
        } else {
            crate::volumes::warn(&format!(
                "the units have left machine {}, but it has the only copy of {}. Data moves only with a \
                 loaded unit that has VolumeMode=; see \"fleetctl volume list\"",
                drain.machine,
                left_behind.join(", ")
            ));
        }
    }
    Ok(succeeded)
}

/// A machine that is being drained.
struct Drain {
    machine: MachineRef,
    operation: Operation,
}

impl Drain {
    async fn start(
        client: &Client,
        machine: MachineRef,
        options: &Options,
    ) -> anyhow::Result<Self> {
        let failed = || format!("Unable to drain {machine}");
        let before = client.machine(&machine.id).await.with_context(failed)?;
        let cordon = Cordon {
            reason: options.reason.or_previous(before.cordon.as_ref()),
            drain: Some(options.max),
            sticky: options.sticky,
            deadline: before.cordon.as_ref().and_then(|cordon| cordon.deadline),
            deadline_seconds: options.deadline.map(|deadline| deadline.as_secs()),
            grace: before.cordon.map_or(0, |cordon| cordon.grace),
        };
        let operation = client
            .drain(&machine.id, &cordon)
            .await
            .with_context(failed)?;
        Ok(Drain { machine, operation })
    }

    /// Reports each unit. Returns whether all of them run on other machines.
    async fn wait(&self, client: &Client) -> anyhow::Result<bool> {
        let ended =
            until_operation_ends(client, self.operation.clone(), None, output::print).await?;
        Ok(ended.has_succeeded())
    }
}
