//! `fleetctl cluster recover`: continues with this machine alone after most voters were lost.

use anyhow::Context;
use api_types::v2::Member;
use clap::Args;
use client::Client;
use model::format_time_span;
use terminal::{confirm, format, output};

use super::new_records;

/// Continue with this machine alone after most members were lost for good
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

const HELP: &str = "\
Run it on the surviving member with the newest copy of the cluster's store. The other survivors
rejoin by themselves. Running units are not stopped. If the missing members can be started again,
start them instead.

Example:
  fleetctl cluster recover";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let status = client
        .recover_status()
        .await
        .context("Unable to recover the cluster")?;
    // without a leader this is the only source of the names
    if let Ok(cluster) = client.cluster_status().await {
        format::use_machine_names(&Vec::from_iter(cluster.members.iter().map(Member::summary)));
    }
    let missing: Vec<&str> = status
        .missing
        .iter()
        .map(|id| format::short_id(id))
        .collect();
    output::eprint(&format!(
        "Members that do not respond: {}",
        format::or_dash(&missing.join(", "))
    ));
    output::eprint(&format!(
        "This machine last heard from a leader {} ago. Later changes are lost.",
        format_time_span(status.without_leader_seconds)
    ));
    if !missing.is_empty() {
        output::eprint(
            "When they return, they join this machine and give up their own copy of the cluster's store.",
        );
    }
    let id = format::short_machine(&status.machine_id);
    let question =
        format!("Continue with machine {id}'s copy of the cluster's store as a new cluster?");
    if !options.yes {
        confirm::ask(&question)?;
    }
    client
        .recover()
        .await
        .context("Unable to recover the cluster")?;
    new_records::wait(client).await?;
    output::print(&format!(
        "Cluster recovered with machine {id}; other members rejoin by themselves"
    ));
    if !missing.is_empty() {
        output::eprint(
            "The units of the missing members wait for them. If one will not return, run \"fleetctl cluster remove MACHINE\".",
        );
    }
    Ok(())
}
