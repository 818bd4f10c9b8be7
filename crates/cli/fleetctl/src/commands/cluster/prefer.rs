//! `fleetctl cluster prefer NETWORK`: makes the machines give each other their addresses in a network.

use std::time::Duration;

use anyhow::{Context, ensure};
use api_types::v2::{MachineSummary, PreferredNetwork};
use clap::Args;
use client::Client;
use model::address::IpNetwork;
use terminal::{format, output};
use tokio::time::{Instant, sleep};

/// How long to wait for the new addresses. Each machine checks its address every five seconds.
const PATIENCE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Choose the private network in which the machines reach each other
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Network in which every machine has an address, e.g. 10.0.0.0/24, or `none`
    #[arg(value_parser = network)]
    network: PreferredNetwork,
}

const HELP: &str = "\
Names, endpoints and members then use these addresses, and so do machines that join later. Units
keep running. With `none`, names have the address of each machine's default route again.

Example:
  fleetctl cluster prefer 10.0.0.0/24";

fn network(text: &str) -> Result<PreferredNetwork, &'static str> {
    let network_or_none = (text != "none").then(|| text.parse()).transpose();
    match network_or_none {
        Ok(network) => Ok(PreferredNetwork { network }),
        Err(_) => Err("expected a network such as 10.0.0.0/24, or none"),
    }
}

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let changed = client.prefer_network(options.network).await;
    changed.context("Unable to change the preferred network")?;
    match options.network.network {
        Some(network) => {
            wait_for_addresses(client, network).await?;
            output::print(&format!("The machines use their addresses in {network}"));
        }
        None => output::print("Preferred network removed"),
    }
    Ok(())
}

async fn wait_for_addresses(client: &Client, network: IpNetwork) -> anyhow::Result<()> {
    let deadline = Instant::now() + PATIENCE;
    let is_outside = |machine: &&MachineSummary| {
        machine.live
            && !machine
                .primary_ip
                .parse()
                .is_ok_and(|ip| network.contains(ip))
    };
    loop {
        let machines = client.machine_summaries().await?;
        let outside = Vec::from_iter(
            machines
                .iter()
                .filter(is_outside)
                .map(|machine| &machine.hostname),
        );
        if outside.is_empty() {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "the address of {} is still outside of {network}: public_ip and cluster_listen in fleet.conf \
             take precedence; remove them there, and restart fleet",
            format::names(&outside)
        );
        sleep(POLL_INTERVAL).await;
    }
}
