//! `fleetctl volume acknowledge`: ends the warning about writes that a failover may have lost.

use anyhow::Context;
use api_types::v2::VolumeAction;
use clap::Args;
use client::Client;
use terminal::output;

use crate::volumes;

/// End the warning that a failover may have lost writes
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Options {
    /// Path or podman:NAME, as in "fleetctl volume list"
    volume: String,
}

const HELP: &str = "\
No data changes. What the failover has set aside stays until \"fleetctl volume remove --old\".

Examples:
  fleetctl volume acknowledge /var/lib/db";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let volume = options.volume.trim_end_matches('/').to_owned();
    let failed = || format!("Unable to acknowledge the failovers of {volume}");
    let action = VolumeAction::Acknowledge {
        volume: volume.clone(),
    };
    volumes::request(client, action, "")
        .await
        .with_context(failed)?;
    output::print(&format!("Failovers of {volume} acknowledged"));
    Ok(())
}
