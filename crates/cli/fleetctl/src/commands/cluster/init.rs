//! `fleetctl cluster init`: creates a cluster with this machine as its first member.

use anyhow::{Context, bail};
use api_types::v2::NetworkRequest;
use clap::Args;
use identity::{JoinToken, MachineIdentity};
use model::address::IpNetwork;
use model::network::parse_range;
use terminal::output;

use super::{network, token};
use crate::args::GlobalOptions;
use crate::machine_setup::{FleetConf, LocalPaths, ThisMachine, address_notes, installation};

/// Create a cluster with this machine as its first member
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Join token that the other machines have already, from `openssl rand -hex 32`
    #[arg(long, value_parser = chosen_token)]
    token: Option<JoinToken>,
    /// Connect the machines with WireGuard, and close the ports of units
    #[arg(long)]
    network: bool,
    /// Close every port that a unit listens on to the outside, unless it is a PublicPort=
    #[arg(long, requires = "network")]
    closed: bool,
    /// Private IPv4 addresses for the network [default: 10.213.0.0/16]
    #[arg(long, requires = "network", value_parser = parse_range)]
    range: Option<IpNetwork>,
    /// Where fleetd keeps its files.
    #[command(flatten)]
    paths: LocalPaths,
}

fn chosen_token(text: &str) -> Result<JoinToken, &'static str> {
    let token = text
        .parse()
        .ok()
        .filter(|token: &JoinToken| token.ca.is_none());
    token.ok_or("expected 64 random hexadecimal digits, as \"openssl rand -hex 32\" prints them")
}

const HELP: &str = "\
Creates the cluster's CA, starts fleetd, and prints the command with which other machines join.
Needs root. The settings in /etc/fleet/fleet.conf stay in effect. If etcd_servers is set there, the
records stay in that etcd.

On a machine without the package, first installs the programs, the units and the group fleet.

Example:
  fleetctl cluster init";

pub(super) async fn run(global: &GlobalOptions, options: &Options) -> anyhow::Result<()> {
    let (chosen, paths) = (options.token.as_ref(), &options.paths);
    let machine = ThisMachine::new(global, paths, &[], chosen).await?;
    let client = &machine.client;
    let conf = FleetConf::load(&paths.config)?;
    installation::complete(&paths.config).await?;
    let directory = machine.identity_directory();
    match machine.identity()? {
        None => {
            let identity = MachineIdentity::of_first_member(&machine.id, chosen)
                .context("cannot create certificates")?;
            identity.save(&directory)?;
            output::eprint(&format!("Certificates created in {}", directory.display()));
        }
        // fleetd has not started since an interrupted `init`
        Some(identity) if identity.new_authority_key.is_some() => {}
        // an interrupted `init` may not have activated the token
        Some(identity) if chosen.is_some_and(|token| token.is_for(&identity.ca)) => {}
        Some(_) => bail!(
            "this machine is a member of a cluster already: \"fleetctl cluster token\" prints the command \
             with which other machines join"
        ),
    }
    machine.start_fleetd().await?;
    output::eprint("fleet.service enabled and started");
    if !conf.etcd_servers.is_empty() {
        output::eprint(&format!(
            "The cluster's store stays the etcd at {} (etcd_servers in {})",
            conf.etcd_servers,
            paths.config.display()
        ));
    }
    output::eprint(&format!("Cluster created with machine {}", machine.name()));
    if options.network {
        let remedy =
            "The cluster has no network yet (\"fleetctl cluster network enable\" tries again)";
        output::eprint(
            &network::enable(
                client,
                &NetworkRequest {
                    range: options.range,
                    closed: options.closed,
                },
            )
            .await
            .context(remedy)?,
        );
    } else if let Ok(status) = client.cluster_status().await
        && let Some(note) = address_notes::after_init(&status)
    {
        output::eprint(&note);
    }
    token::print_join_command(client, token::DEFAULT_VALIDITY, chosen).await
}
