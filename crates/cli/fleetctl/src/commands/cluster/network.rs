//! `fleetctl cluster network`: shows, enables and disables the cluster's network.
//!
//! A new network begins with a trial of the paths between the machines. If they work, it becomes
//! *active*, which closes the ports that units declare. A *closed* network also closes the
//! undeclared ports on which units listen.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use api_types::v2::{Member, NetworkMachine, NetworkRequest, NetworkStatus, Recheck};
use api_types::warning::WarningKind;
use clap::{Args, Subcommand};
use client::Client;
use model::address::IpNetwork;
use model::network::{UnitPorts, parse_range};
use model::requirements::PortRange;
use terminal::{confirm, format, output, table, warnings};
use tokio::time::{Instant, sleep};

use crate::args::OutputFormat;

/// How long the machines may take to follow a change.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a broken path is tolerated after the last machine was set up. The other machines may
/// have tried to reach it too early, and WireGuard replaces a session without answers only after 15
/// seconds.
const PATH_PATIENCE: Duration = Duration::from_secs(20);

/// Connect the machines with WireGuard, and close the ports of units
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Without a command, fleetctl shows the status.
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the addresses of the machines, broken paths and closed ports
    Status {
        /// Output format
        #[arg(short = 'o', long, value_enum, default_value = "text")]
        output: OutputFormat,
    },
    /// Switch the network on; the units keep running
    Enable {
        /// Private IPv4 addresses for the machines [default: 10.213.0.0/16]
        #[arg(long, value_parser = parse_range)]
        range: Option<IpNetwork>,
        /// Close every port that a unit listens on to the outside, unless it is a PublicPort=
        #[arg(long)]
        closed: bool,
        /// Do not ask before ports close
        #[arg(short = 'y', long)]
        yes: bool,
    },
    /// Switch the network off; the ports of units open again
    Disable {
        /// Do not ask before ports open
        #[arg(short = 'y', long)]
        yes: bool,
    },
}

const HELP: &str = "\
Each machine gets a private address, which names and endpoints use. With --closed, everything that
a unit listens on or publishes is closed to all but the cluster, unless PublicPort= names it. SSH
and the machine's own services stay open. Otherwise only the ports in Port= and PublishPort= close.
The machines need wireguard-tools and nftables, and UDP on the number of the cluster's port.

Examples:
  fleetctl cluster network enable --closed
  fleetctl cluster network status";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    // refresh the machines' lists of listening ports
    crate::problems::find(client, &[], None, Some(Recheck::Needs)).await;
    let status = client
        .network()
        .await
        .context("Unable to get the state of the network")?;
    let members = client.cluster_status().await?.members;
    format::use_machine_names(&Vec::from_iter(members.iter().map(Member::summary)));
    match options.command {
        Some(Command::Status {
            output: OutputFormat::Json,
        }) => output::print(&serde_json::to_string_pretty(&status)?),
        Some(Command::Status { .. }) | None => output::print(&describe(&status)),
        Some(Command::Enable { range, closed, yes }) => {
            let title =
                "These ports close to everything but the cluster; PublicPort= keeps a port open:";
            let closes_declared = !is_active(&status);
            let closes_undeclared = closed && !is_closed(&status);
            let closing = chosen_ports(&status, closes_declared, closes_undeclared);
            confirm_ports(&closing, title, yes)?;
            output::print(&enable(client, &NetworkRequest { range, closed }).await?);
            crate::problems::check_machines(client).await;
        }
        Some(Command::Disable { yes }) => {
            confirm_ports(
                &closed_ports(&status),
                "These ports open on all addresses:",
                yes,
            )?;
            disable(client).await?;
            output::print("Network disabled");
        }
    }
    Ok(())
}

/// Enables the network, waits until it is active, and returns a line that says so. Disables the
/// network again if its trial fails.
pub(super) async fn enable(client: &Client, request: &NetworkRequest) -> anyhow::Result<String> {
    client
        .enable_network(request)
        .await
        .context("Unable to enable the network")?;
    // `wait` first calls `has_result` when all machines are set up, which starts this clock
    let all_set_up = OnceLock::new();
    let has_result = |status: &NetworkStatus| {
        let has_failed_machine = status
            .machines
            .iter()
            .any(|machine| !machine.problem.is_empty());
        let is_patience_over = || all_set_up.get_or_init(Instant::now).elapsed() > PATH_PATIENCE;
        let has_failed = has_failed_machine || (is_patience_over() && !problems(status).is_empty());
        has_failed || status.network.is_none_or(|network| network.active)
    };
    let status = wait(client, has_result).await?;
    let Some(network) = status.network.filter(|network| network.active) else {
        let problems = problems(&status).join("\n");
        if let Err(error) = disable(client).await {
            bail!("Unable to enable the network\n{problems}\n{error:#}");
        }
        bail!("Unable to enable the network; names and ports are unchanged\n{problems}");
    };
    for problem in problems(&status) {
        warnings::warn(&WarningKind::ClusterProblem.says(problem));
    }
    if !request.closed {
        return Ok(format!("Network {} enabled", network.range));
    }
    for machine in &status.machines {
        let name = format::short_id(&machine.machine_id);
        ensure!(
            !machine.changing && machine.problem.is_empty(),
            "The network is enabled, but {name} may not have closed its ports; see \"journalctl -u fleet:network\" there"
        );
    }
    Ok(format!("Network {} enabled and closed", network.range))
}

async fn disable(client: &Client) -> anyhow::Result<()> {
    client
        .disable_network()
        .await
        .context("Unable to disable the network")?;
    for machine in wait(client, |_| true).await?.machines {
        let name = format::short_id(&machine.machine_id);
        ensure!(
            !machine.changing,
            "{name} has not left the network yet; see \"journalctl -u fleet\" there"
        );
    }
    Ok(())
}

/// Returns the status when all machines have followed the change and it `is_final`, or the time is up.
async fn wait(
    client: &Client,
    is_final: impl Fn(&NetworkStatus) -> bool,
) -> anyhow::Result<NetworkStatus> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = client.network().await?;
        let changing = status
            .machines
            .iter()
            .filter(|machine| machine.changing)
            .count();
        if (changing == 0 && is_final(&status)) || Instant::now() > deadline {
            output::set_status_line("");
            return Ok(status);
        }
        output::set_status_line(&match changing {
            0 => "Waiting for the machines to reach each other".to_owned(),
            _ => format!(
                "Waiting for {changing} of {} machines",
                status.machines.len()
            ),
        });
        sleep(POLL_INTERVAL).await;
    }
}

fn is_active(status: &NetworkStatus) -> bool {
    status.network.is_some_and(|network| network.active)
}

fn is_closed(status: &NetworkStatus) -> bool {
    status.network.is_some_and(|network| network.is_closed())
}

fn closed_ports(status: &NetworkStatus) -> UnitPorts {
    chosen_ports(status, is_active(status), is_closed(status))
}

/// Returns the `declared` ports of each unit, the `undeclared` ones, or both.
fn chosen_ports(status: &NetworkStatus, declared: bool, undeclared: bool) -> UnitPorts {
    let mut all = if declared {
        status.private_ports.clone()
    } else {
        UnitPorts::new()
    };
    for (unit, ports) in status.undeclared_ports.iter().filter(|_| undeclared) {
        all.entry(unit.clone()).or_default().extend(ports);
    }
    all
}

fn problems(status: &NetworkStatus) -> Vec<String> {
    status.problems(None, |id| format::short_id(id).to_owned())
}

fn confirm_ports(ports: &UnitPorts, title: &str, yes: bool) -> anyhow::Result<()> {
    if ports.is_empty() {
        return Ok(());
    }
    output::print(&format!("{title}\n{}", port_table(ports)));
    if yes {
        Ok(())
    } else {
        confirm::ask("Continue?")
    }
}

fn describe(status: &NetworkStatus) -> String {
    let Some(network) = status.network else {
        return "The cluster has no network; \"fleetctl cluster network enable\" creates one"
            .to_owned();
    };
    let row = |machine: &NetworkMachine| {
        [
            format::short_machine(&machine.machine_id),
            machine
                .address
                .map_or_else(|| "-".to_owned(), |address| address.to_string()),
            if machine.behind_nat { "yes" } else { "no" }.to_owned(),
        ]
    };
    let state = if network.is_closed() {
        "is active and closed"
    } else if network.active {
        "is active"
    } else {
        "becomes active when all machines reach each other"
    };
    let machines = table::with_header(
        ["MACHINE", "ADDRESS", "NAT"],
        status.machines.iter().map(row),
    );
    let mut text = format!("Network {} {state}\n{machines}", network.range);
    for (title, ports) in [
        ("Closed to everything but the cluster", closed_ports(status)),
        (
            "Open, until the network is enabled with --closed",
            chosen_ports(status, false, !network.closed),
        ),
    ] {
        if !ports.is_empty() {
            text += &format!("\n{title}:\n{}", port_table(&ports));
        }
    }
    text.extend(
        problems(status)
            .iter()
            .map(|problem| warnings::line(&WarningKind::ClusterProblem.says(problem))),
    );
    text
}

fn port_table(ports: &UnitPorts) -> String {
    let rows = ports
        .iter()
        .map(|(unit, ports)| [unit.clone(), PortRange::list(ports.iter().copied())]);
    table::with_header(["UNIT", "PORTS"], rows)
}
