//! `fleetctl cluster remove MACHINE`: removes a machine from the cluster.

use std::collections::BTreeSet;

use anyhow::Context;
use api_types::v2::{MachineSummary, Member, Proposal};
use clap::Args;
use client::Client;
use terminal::{format, output};

use crate::machines;

/// Remove a machine from the cluster and revoke its certificate
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Machines: name, ID prefix or address
    #[arg(value_name = "MACHINE", required = true)]
    machines: Vec<String>,
    /// Also remove a machine that is online; its units may run twice until it is off
    #[arg(long)]
    force: bool,
}

const HELP: &str = "\
The machine may be off or destroyed. It can join again with a new token.

A machine that learns of its removal deletes its copy of the cluster's records, its unencrypted
backups and the keys of the sites. A machine that is off, or whose fleetd is stopped, keeps them.

Example:
  fleetctl cluster remove 113f16a7";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let members = client
        .cluster_status()
        .await
        .context("Unable to list the members")?
        .members;
    // find all machines first, so that a mistyped name fails before any is removed
    let found = options.machines.iter().map(|text| find(&members, text));
    let found = found.collect::<anyhow::Result<BTreeSet<_>>>()?;
    let changes = Proposal {
        forget: Vec::from_iter(found),
        ..Proposal::default()
    };
    crate::proposal::warn(client, &changes).await?;
    for machine_id in changes.forget {
        let id = format::short_machine(&machine_id);
        client
            .remove_member(&machine_id, options.force)
            .await
            .with_context(|| format!("Unable to remove machine {id}"))?;
        output::print(&format!("Machine {id} removed; its certificate is revoked"));
        let is_offline =
            |member: &Member| member.machine_id == machine_id && member.online == Some(false);
        if members.iter().any(is_offline) {
            output::eprint(&format!(
                "Note: machine {id} is offline, so its disk keeps the key of the CA, the credentials, the \
                 keys of the sites and the data of its units. Erase the disk; if others may have read it, \
                 run \"fleetctl cluster replace-ca\"."
            ));
        }
    }
    Ok(())
}

/// Finds the ID of a member.
fn find(members: &[Member], text: &str) -> anyhow::Result<String> {
    let members: Vec<MachineSummary> = members.iter().map(Member::summary).collect();
    let missing = || format!("no member matches {text:?}; see \"fleetctl cluster status\"");
    Ok(machines::select(&members, text)?.with_context(missing)?.id)
}
