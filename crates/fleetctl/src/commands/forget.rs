//! `fleetctl forget MACHINE...`: reschedules the units of lost machines.

use std::process::ExitCode;

use anyhow::{Context, bail};
use client::Client;
use fleet::v2::MachineSummary;

use crate::args::Forget;
use crate::machines::{self, NotFound};
use crate::{format, output};

pub(crate) async fn run(client: &Client, options: &Forget) -> anyhow::Result<ExitCode> {
    let failed = "Unable to forget";
    let lost = client.lost_machines().await.context(failed)?;
    let candidates = if options.powered_off {
        // a claim may outlast the record of the loss; the server refuses live machines
        let mut known = client.machine_summaries().await.context(failed)?;
        machines::add_lost(&mut known, &lost);
        known
    } else {
        machines::describe_lost(client, &lost)
            .await
            .context(failed)?
    };
    // find all machines before forgetting the first one
    let selected = options.machines.iter().map(|text| find(&candidates, text));
    for id in selected.collect::<anyhow::Result<Vec<_>>>()? {
        let mut results = vec![format!(
            "Machine {} forgotten",
            format::machine_id(id, options.full)
        )];
        if let Some(machine) = lost
            .iter()
            .find(|it| it.machine_id == id && it.retained_units > 0)
        {
            results.push(format!(
                "rescheduling {}",
                format::unit_count(machine.retained_units)
            ));
        }
        if options.powered_off {
            let off = client.forget_powered_off(id).await.context(failed)?;
            let units: Vec<&str> = off.released_units.iter().map(String::as_str).collect();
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

/// Finds the ID of a lost machine.
fn find<'a>(lost: &'a [MachineSummary], text: &str) -> anyhow::Result<&'a str> {
    match machines::select(lost, text) {
        Err(error) if error.is::<NotFound>() => bail!(
            "No lost machine matches {text:?}; \"fleetctl list-machines --fields=machine,state\" shows them"
        ),
        found => Ok(&found?.machine_id),
    }
}
