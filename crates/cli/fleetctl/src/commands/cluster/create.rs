//! `fleetctl cluster create HOST...`: makes a cluster of fresh machines, over SSH.
//!
//! Two files in `~/.config/fleetctl` let an interrupted command continue. `NAME.unfinished` has the
//! token with which the cluster is created, and is deleted after the network step. `NAME.json` is
//! the login of the user admin, and exists once the first machine is set up.

use std::fs::{self, File};
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use api_types::v2::NetworkRequest;
use clap::Args;
use identity::{JoinToken, UserFile, check_user_name};
use ssh::Ssh;
use terminal::output;

use super::{add, front, network, strict};
use crate::args::GlobalOptions;
use crate::connect::{new_client, read_machine_names};
use crate::hosts::{self, Host, PackageOptions};
use crate::server_selection::this_machine::ensure_creates;
use crate::server_selection::{Servers, user_directory};

/// Make a cluster of fresh machines, over SSH
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Destinations for ssh, such as root@203.0.113.5
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
    /// Name of the cluster on this computer, for --cluster
    #[arg(long, default_value = DEFAULT_NAME, value_parser = name)]
    name: String,
    /// Do not connect the machines with WireGuard
    #[arg(long)]
    no_network: bool,
    /// Close every port that a unit listens on to the outside, unless it is a PublicPort=
    #[arg(long, conflicts_with = "no_network")]
    closed: bool,
    /// Serve the domains of units with HTTPS; you accept the terms of Let's Encrypt
    #[arg(long)]
    front: bool,
    /// Refuse later commands that would lose or expose data; see "fleetctl cluster strict"
    #[arg(long)]
    strict_data: bool,
    /// ACME directory of the front's certificate authority [default: Let's Encrypt]
    #[arg(long, value_name = "URL", requires = "front")]
    authority: Option<String>,
    /// CA certificate of the ACME server, if the machines do not trust it
    #[arg(long, value_name = "FILE", requires = "authority")]
    authority_ca: Option<PathBuf>,
    /// Where the packages are.
    #[command(flatten)]
    packages: PackageOptions,
}

const DEFAULT_NAME: &str = "default";

const HELP: &str = "\
Installs the package on the machines, joins them, and connects them with a private network. Your
login as the user admin is saved in ~/.config/fleetctl, where later commands find it.

ssh must log you in as root, or as a user who may use sudo. If sudo wants a password, fleetctl asks
for it. After an interruption, run the command again: it continues where it stopped. Machines that
belong to another cluster are refused.

Example:
  fleetctl cluster create --front --strict-data root@a root@b root@c";

/// Creates the cluster with the token on stdin, and revokes that token at once. It only serves to
/// recognize the cluster later; the other machines join with tokens that expire soon.
const INIT: &str = r#"fleetctl cluster init --token "$(cat)"; fleetctl cluster token --revoke"#;

const ADD_USER: &str = r#"work=$(mktemp -d -p /run); trap 'rm -r "$work"' EXIT
fleetctl cluster user remove admin >/dev/null 2>&1 || true
fleetctl cluster user add admin --role admin --file "$work/file" >/dev/null
cat "$work/file""#;

fn name(text: &str) -> Result<String, &'static str> {
    check_user_name(text).map_err(|_| "expected letters, digits and dashes")?;
    Ok(text.to_owned())
}

pub(super) async fn run(global: &GlobalOptions, options: &Options) -> Result<()> {
    let file = user_directory().join(format!("{}.json", options.name));
    let (unfinished, shown) = (file.with_extension("unfinished"), file.display());
    if options.name == DEFAULT_NAME {
        ensure_creates(global, &file, &options.hosts)?;
    }
    let connector = Arc::new(Ssh::new(global.ssh.to_login())?);
    connector
        .tunnel()
        .await
        .context("Unable to log in to the bastion of --tunnel")?;
    if let Some(path) = &options.authority_ca {
        File::open(path).with_context(|| format!("Unable to read {}", path.display()))?;
    }
    let mut hosts = Host::inspect_all(&options.hosts).await?;
    if !file.exists() {
        let token = own_token(&unfinished)
            .with_context(|| format!("Unable to keep a token in {}", unfinished.display()))?;
        let replace = false;
        init_first(&hosts, &token, options)
            .await?
            .save(&file, replace)?;
        for host in std::mem::take(&mut hosts) {
            hosts.push(host.refresh().await?);
        }
    }
    let client = new_client(global, Servers::of_user_file(&file)?, connector)?;
    // not `.context()`: `main` would find the client's error, and print only its general advice
    let unreachable = |error| {
        anyhow::anyhow!(
            "Unable to reach the cluster of {shown}: {error}\nOpen its port for this computer, or add --tunnel USER@BASTION. For a new cluster, delete that file or choose a --name."
        )
    };
    let members = client.cluster_status().await.map_err(unreachable)?.members;
    anyhow::ensure!(
        hosts.iter().any(|host| members
            .iter()
            .any(|member| member.machine_id == host.machine_id)),
        "{shown} is a cluster of other machines: choose another --name, or use \"fleetctl cluster add\""
    );
    // enable the network before the other machines join, because those behind NAT need it
    if unfinished.exists() {
        if !options.no_network {
            let request = NetworkRequest {
                range: None,
                closed: options.closed,
            };
            output::eprint(&network::enable(&client, &request).await?);
        }
        fs::remove_file(unfinished)?;
    }
    add::admit(&client, &hosts, &options.packages, options.front).await?;
    if options.strict_data {
        strict::set(&client, true).await?;
    }
    if std::io::stdout().is_terminal() {
        read_machine_names(&client).await;
    }
    if options.front {
        let (url, certificate) = (options.authority.clone(), options.authority_ca.clone());
        front::enable(&client, &front::Settings::with_authority(url, certificate)).await?;
    }
    let state = if crate::problems::check_machines(&client).await {
        "ready"
    } else {
        "ready, apart from the warnings above"
    };
    output::print(&format!(
        "The cluster is {state}; fleetctl connects with {shown}"
    ));
    Ok(())
}

/// The token by which a repeated command recognizes the cluster that it has begun.
fn own_token(path: &Path) -> Result<JoinToken> {
    if !path.exists() {
        let mut secret = [0; 32];
        File::open("/dev/urandom")?.read_exact(&mut secret)?;
        os::file::create_directory(&user_directory(), 0o700)?;
        os::file::replace_durably(
            path,
            secret.map(|byte| format!("{byte:02x}")).concat().as_bytes(),
            0o600,
        )?;
    }
    Ok(fs::read_to_string(path)?.parse()?)
}

/// Creates the cluster on the first host, or on the host where an interrupted command has begun it.
/// Returns the login of the user admin. Changes nothing if a host belongs to another cluster.
async fn init_first(hosts: &[Host], token: &JoinToken, options: &Options) -> Result<UserFile> {
    let mut first = hosts.first().context("no machine is named")?;
    for host in hosts {
        if host.is_member(token)? {
            first = host;
        }
    }
    hosts::install_missing(hosts, |_| true, &options.packages, options.front).await?;
    first
        .step("creating the cluster", INIT, token.to_string().as_bytes())
        .await?;
    let mut file: UserFile =
        serde_json::from_str(&first.step("adding the user admin", ADD_USER, &[]).await?)?;
    // behind one-to-one NAT, the machine does not know the address at which this computer reaches it
    if let Some((_, port)) = file
        .members
        .first()
        .and_then(|address| address.rsplit_once(':'))
    {
        let reached = match first.shell.host_name().await? {
            name if name.contains(':') => format!("[{name}]:{port}"),
            name => format!("{name}:{port}"),
        };
        file.members.insert(0, reached);
        file.members.dedup();
    }
    Ok(file)
}
