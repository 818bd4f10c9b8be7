//! `fleetctl uncordon MACHINE...`: ends cordons and drains.

use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use client::Client;
use terminal::output;

use super::exit_code;
use crate::machines::{MachineArguments, Machines, report_failure, select_all};

/// Allow new units on machines again
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    #[command(flatten)]
    given: MachineArguments,
}

const HELP: &str = "\
Also ends a drain.

Example:
  fleetctl uncordon 113f16a7 8d8c2b1f";

pub(crate) async fn run(client: &Client, options: &Options) -> anyhow::Result<ExitCode> {
    let selection =
        select_all(client, &options.given.machines, "uncordon", Machines::known).await?;
    let cordons = client.cordons().await.context("Unable to uncordon")?;
    let mut succeeded = selection.complete;
    for machine in &selection.machines {
        if !cordons.contains_key(&machine.id) {
            output::print(&format!("Machine {machine} is not cordoned"));
            continue;
        }
        let result = client
            .uncordon(&machine.id)
            .await
            .with_context(|| format!("Unable to uncordon {machine}"));
        match report_failure(result)? {
            Some(()) => output::print(&format!("Machine {machine} uncordoned")),
            None => succeeded = false,
        }
    }
    Ok(exit_code(succeeded))
}
