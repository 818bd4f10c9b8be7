//! `fleetctl cluster remove MACHINE`: removes a machine from the cluster.

use anyhow::{Context, bail};
use client::Client;
use fleet::v2::{MachineSummary, Member};

use crate::args::RemoveMember;
use crate::machines::{self, NotFound};
use crate::{format, output};

pub(super) async fn run(client: &Client, options: &RemoveMember) -> anyhow::Result<()> {
    let status = client.cluster_status().await;
    let members = status.context("Unable to list the members")?.members;
    let machine_id = find(&members, &options.machine)?;
    let id = format::machine_id(&machine_id, false);
    let removal = client.remove_member(&machine_id, options.force);
    removal
        .await
        .with_context(|| format!("Unable to remove machine {id}"))?;
    output::print(&format!("Machine {id} removed; its certificate is revoked"));
    Ok(())
}

/// Finds the ID of a member.
fn find(members: &[Member], text: &str) -> anyhow::Result<String> {
    let members: Vec<MachineSummary> = members.iter().map(Member::summary).collect();
    match machines::select(&members, text) {
        Err(error) if error.is::<NotFound>() => {
            bail!("no member matches {text:?}; see \"fleetctl cluster status\"")
        }
        found => Ok(found?.machine_id.clone()),
    }
}
