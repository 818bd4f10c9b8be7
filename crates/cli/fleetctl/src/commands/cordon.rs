//! `fleetctl cordon MACHINE...`: keeps new units off machines.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use api_types::v2::Cordon;
use clap::Args;
use client::Client;
use model::format_time_span;
use terminal::output;

use super::exit_code;
use crate::args::values;
use crate::machines::{MachineArguments, Machines, report_failure, select_all};

/// Keep new units off machines
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    #[command(flatten)]
    given: MachineArguments,
    #[command(flatten)]
    reason: Reason,
    /// Time for which units stay assigned while the machine is down, e.g. 10min
    #[arg(long, value_name = "TIME", value_parser = values::grace_period)]
    grace: Option<Duration>,
}

/// The reason for a cordon or a drain.
#[derive(Debug, Args)]
pub(super) struct Reason {
    /// Reason, shown in the state of the machine
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    reason: String,
}

impl Reason {
    /// The given reason, or the previous one if none is given.
    pub(super) fn or_previous(&self, previous: Option<&Cordon>) -> String {
        match previous {
            Some(previous) if self.reason.is_empty() => previous.reason.clone(),
            _ => self.reason.clone(),
        }
    }
}

const HELP: &str = "\
Units that the machine already has stay there. Global units ignore cordons.

With --grace, units stay assigned to the machine while it is down, for example during a reboot, for
up to 30 days. Options that are not given keep their previous values; --grace 0 removes the grace
period.

Examples:
  fleetctl cordon 113f16a7 --reason 'disk is slow'
  fleetctl cordon 113f16a7 --grace 10min --reason 'new kernel'";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let selection = select_all(client, &options.given.machines, "cordon", Machines::known).await?;
    let cordons = client.cordons().await.context("Unable to cordon")?;
    let mut succeeded = selection.complete;
    for machine in &selection.machines {
        let cordon = new_cordon(options, cordons.get(&machine.id));
        let result = client
            .cordon(&machine.id, &cordon)
            .await
            .with_context(|| format!("Unable to cordon {machine}"));
        match report_failure(result)? {
            Some(_) => output::print(&format!("Machine {machine} cordoned{}", describe(&cordon))),
            None => succeeded = false,
        }
    }
    Ok(exit_code(succeeded))
}

/// The new cordon. Options that are not given keep their previous values.
fn new_cordon(options: &Options, previous: Option<&Cordon>) -> Cordon {
    let previous_grace = previous.map_or(0, |previous| previous.grace);
    Cordon {
        reason: options.reason.or_previous(previous),
        drain: None,
        sticky: false,
        grace: options
            .grace
            .map_or(previous_grace, |grace| grace.as_secs()),
        ..Cordon::default()
    }
}

fn describe(cordon: &Cordon) -> String {
    match cordon.grace {
        0 => String::new(),
        grace => format!(
            "; its units stay assigned to it for {} while it is down",
            format_time_span(grace)
        ),
    }
}
