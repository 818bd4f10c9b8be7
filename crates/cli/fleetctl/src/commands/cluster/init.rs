//! `fleetctl cluster init`: creates a cluster with this machine as its first member.

use clap::Args;
use client::Client;
use identity::JoinToken;
use machine_setup::LocalPaths;

use super::token;

/// Create a cluster with this machine as its first member
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Join token that the other machines have already, from `openssl rand -hex 32`
    #[arg(long, value_parser = chosen_token)]
    token: Option<JoinToken>,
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

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let chosen = options.token.as_ref();
    machine_setup::init(client, &options.paths, chosen).await?;
    token::print_join_command(client, token::DEFAULT_VALIDITY, chosen).await
}
