//! `fleetctl cluster add HOST...`: adds fresh machines to the cluster, over SSH.

use anyhow::{Context, Result, bail};
use api_types::v2::TokenRequest;
use clap::Args;
use client::Client;
use identity::JoinToken;
use terminal::output;

use crate::hosts::{self, Host, NEW_ID, PackageOptions};

/// Add fresh machines to the cluster, over SSH
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Destinations for ssh, such as root@203.0.113.5
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
    /// Where the packages are.
    #[command(flatten)]
    packages: PackageOptions,
}

const HELP: &str = "\
Installs the package on the machines, and joins them to the cluster.

ssh must log you in as root, or as a user who may use sudo. If sudo wants a password, fleetctl asks
for it. After an interruption, run the command again: it continues where it stopped. Machines that
belong to another cluster are refused.

Example:
  fleetctl cluster add root@d";

/// How long a join token is valid. The time is short, because the local users of the joining
/// machine can see the token in the command line.
const TOKEN_SECONDS: u64 = 120;

const JOIN: &str = r#"read -r address token; fleetctl cluster join "$address" "$token""#;

pub(super) async fn run(client: &Client, options: &Options) -> Result<()> {
    let hosts = Host::inspect_all(&options.hosts).await?;
    let gets_front = false;
    admit(client, &hosts, &options.packages, gets_front).await?;
    crate::problems::check_machines(client).await;
    Ok(())
}

/// Installs what the hosts lack, and joins them to the cluster. Changes no host if one belongs to
/// another cluster, or has the machine ID of another member that is online.
///
/// `gets_front` says that the front is about to be enabled, so that the hosts need Caddy.
pub(super) async fn admit(
    client: &Client,
    hosts: &[Host],
    packages: &PackageOptions,
    gets_front: bool,
) -> Result<()> {
    let members = client
        .cluster_status()
        .await
        .context("Unable to get the state of the cluster")?
        .members;
    // this token only serves to recognize the cluster's CA
    let (_, token) = new_token(client).await?;
    let mut new = Vec::new();
    for host in hosts {
        let online = members
            .iter()
            .find(|member| member.machine_id == host.machine_id && member.online == Some(true));
        match (host.is_member(&token)?, online) {
            (true, Some(_)) => output::eprint(&format!("{host}: is a member")),
            (false, Some(twin)) => bail!(
                "{host} has the machine ID of the member at {}: {NEW_ID}",
                twin.address
            ),
            (_, None) => new.push(host),
        }
    }
    hosts::remember(hosts);
    let has_front = gets_front || super::front::is_enabled(client).await?;
    let is_new = |host: &Host| new.iter().any(|added| added.machine_id == host.machine_id);
    hosts::install_missing(hosts, is_new, packages, has_front).await?;
    for host in new {
        let (address, token) = new_token(client).await?;
        output::print(
            &host
                .step(
                    "joining the cluster",
                    JOIN,
                    format!("{address} {token}\n").as_bytes(),
                )
                .await?,
        );
    }
    Ok(())
}

/// Returns the address of a member, and a token.
async fn new_token(client: &Client) -> Result<(String, JoinToken)> {
    let request = TokenRequest {
        valid_seconds: TOKEN_SECONDS,
        token: None,
    };
    let created = client
        .new_token(&request)
        .await
        .context("Unable to create a join token")?;
    Ok((created.address, created.token.parse()?))
}
