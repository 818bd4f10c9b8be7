//! The only way to this machine's fleetd for commands that cannot work through another member.
//!
//! These commands would ignore the options that name a cluster, and change the wrong one. Each
//! function here fails unless the options name no cluster, or the one that the command changes.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use api_types::v2::{ClusterStatus, Member};
use client::{Address, Client, ClientError, Direct, Endpoint, HttpError};
use identity::UserFile;
use identity::tls::AuthorityReplaced;
use ssh::Ssh;

use super::{Servers, is_writable, local_endpoint, user_file};
use crate::args::GlobalOptions;
use crate::connect::new_client;
use crate::machine_setup::own_addresses;

/// The option that names a cluster. Its environment variable counts alike.
enum Named<'a> {
    /// The user file of `--cluster`.
    Login(PathBuf),
    /// The host of `--tunnel`, with its port unless that is 22.
    Bastion(&'a str),
    /// The host of `--endpoint`.
    Server(String),
}

impl<'a> Named<'a> {
    /// `None` without these options, or if `--endpoint` is a socket of this machine.
    fn by(global: &'a GlobalOptions) -> Result<Option<Self>> {
        let named = match (&global.endpoint, &global.cluster, global.ssh.bastion()) {
            // `--endpoint` takes precedence elsewhere, but must not hide a contradiction here
            (_, Some(cluster), _) => Named::Login(user_file(cluster)),
            (_, _, Some(bastion)) => {
                let host = bastion.rsplit_once('@').map_or(bastion, |(_, host)| host);
                Named::Bastion(host.strip_suffix(":22").unwrap_or(host))
            }
            (Some(urls), None, None) => match host(urls.split(',').next().unwrap_or(urls))? {
                Some(host) => Named::Server(host),
                None => return Ok(None),
            },
            (None, None, None) => return Ok(None),
        };
        Ok(Some(named))
    }

    fn refusal(&self, problem: &str, remedy: &str) -> String {
        let option = match self {
            Named::Login(_) => "cluster",
            Named::Bastion(_) => "tunnel",
            Named::Server(_) => "endpoint",
        };
        format!(
            "--{option} or FLEETCTL_{} {problem}; nothing was changed. {remedy}",
            option.to_uppercase()
        )
    }
}

/// Creates the client for a command that replaces the store of a member: this machine, or the
/// server of `--endpoint`.
///
/// # Errors
/// If the options name another cluster, or one that cannot be told from another.
pub(crate) async fn connect_as_member(global: &GlobalOptions) -> Result<Client> {
    ensure!(
        global.endpoint.is_some() || is_writable(&Endpoint::parse(&local_endpoint())?),
        "cannot use fleetd's socket on this computer: run this command as root on a member of the \
         cluster, after \"systemctl start fleet\""
    );
    let member = new_client(global, Servers::local(global)?, Arc::new(Direct))?;
    if let Some(named @ (Named::Login(_) | Named::Bastion(_))) = Named::by(global)? {
        ensure!(
            is_cluster_of(&member, &named, global).await?,
            named.refusal(
                "names a cluster that this machine is not known to belong to",
                "Run the command on a member of that cluster. To change this machine's own \
                 cluster, leave out the option and the variable"
            )
        );
    }
    Ok(member)
}

/// Creates the client for a command that makes this machine a member. `members` are those that it
/// joins, if any. `is_own_ca` tells the CA of the cluster that the machine will belong to.
///
/// # Errors
/// If the options name another cluster or another machine.
pub(crate) async fn connect_as_new_member(
    global: &GlobalOptions,
    members: &[Endpoint],
    is_own_ca: impl Fn(&str) -> bool,
) -> Result<Client> {
    if let Some(named) = Named::by(global)? {
        let is_own = match &named {
            // a script may name the user file that it is going to write
            Named::Login(path) => !path.exists() || is_own_ca(&UserFile::load(path)?.ca),
            Named::Bastion(host) => is_with(members, host, global).await,
            Named::Server(host) => is_with(members, host, global).await,
        };
        ensure!(
            is_own,
            named.refusal(
                "names another cluster or machine, but this command sets up the machine on which \
                 it runs",
                "To set up this machine, leave out the option and the variable. \"fleetctl cluster \
                 create\" and \"add\" set up other machines"
            )
        );
    }
    new_client(global, Servers::local(global)?, Arc::new(Direct)).map_err(Into::into)
}

/// Fails if the options name another cluster than that of the user file `file`, which is created
/// on the SSH destinations `hosts`. `--tunnel` is only the way to those.
pub(crate) fn ensure_creates(
    global: &GlobalOptions,
    file: &std::path::Path,
    hosts: &[String],
) -> Result<()> {
    let Some(named) = Named::by(global)? else {
        return Ok(());
    };
    let is_new = match &named {
        Named::Login(path) => path == file,
        Named::Bastion(_) => true,
        Named::Server(host) => hosts.iter().any(|it| it.rsplit('@').next() == Some(host)),
    };
    let (problem, remedy) = ("names another cluster", "Give the new cluster a --name");
    ensure!(is_new, named.refusal(problem, remedy));
    Ok(())
}

/// Whether `named` is the cluster of `member`.
///
/// The CA alone cannot tell, because a cluster that was restored from a backup of another has the
/// same CA. Machine IDs and private addresses may be the same in two clusters as well.
async fn is_cluster_of(member: &Client, named: &Named<'_>, global: &GlobalOptions) -> Result<bool> {
    let (mut servers, here) = (named_servers(global)?, member.cluster_status().await);
    let Ok(here) = here else {
        return Ok(false);
    };
    if matches!(named, Named::Bastion(host) if here.members.iter().any(|it| is_at(it, host))) {
        return Ok(true);
    }
    if let Ok(there) = status_of_named(global).await {
        let agree_on = |id| address(&here, id) == address(&there, id);
        return Ok(agree_on(&here.machine_id) && agree_on(&there.machine_id));
    }
    // Before a recovery, all members in the user file may be down. The file must name one of this
    // cluster, and have the CA of this machine.
    let is_listed = |server| here.members.iter().any(|it| is_server(it, server));
    let is_listed = matches!(named, Named::Login(_)) && servers.endpoints.iter().any(is_listed);
    let Some(own_address) = address(&here, &here.machine_id).filter(|_| is_listed) else {
        return Ok(false);
    };
    servers.endpoints = vec![Endpoint::of_member(own_address)?];
    let client = new_client(global, servers, Arc::new(Direct))?;
    Ok(match client.cluster_status().await {
        Err(ClientError::Http(HttpError::Unreachable { source, .. })) => {
            AuthorityReplaced::has_caused(&source)
        }
        // a refusal of the user comes after the handshake, which has proved the CA
        answer => !matches!(answer, Err(ClientError::Http(_))),
    })
}

/// Whether the named `host` is this machine, or belongs to the cluster of `members`.
async fn is_with(members: &[Endpoint], host: &str, global: &GlobalOptions) -> bool {
    let is_host =
        |it: &Endpoint| matches!(&it.address, Address::Tcp { host: at, .. } if at == host);
    if members.iter().any(is_host) || is_this_machine(host).await {
        return true;
    }
    let is_joined = |member: &Member| members.iter().any(|server| is_server(member, server));
    let status = status_of_named(global);
    !members.is_empty()
        && status
            .await
            .is_ok_and(|it| it.members.iter().any(is_joined))
}

async fn is_this_machine(host: &str) -> bool {
    let own = own_addresses();
    let is_own = |ip: IpAddr| ip.is_loopback() || own.contains(&ip);
    let found = tokio::net::lookup_host((host, 0)).await;
    found.is_ok_and(|mut all| all.any(|it| is_own(it.ip())))
}

fn named_servers(global: &GlobalOptions) -> Result<Servers> {
    match &global.cluster {
        Some(cluster) => Servers::of_user_file(&user_file(cluster)),
        None => Servers::select(global),
    }
}

/// Asks the cluster that the options name.
async fn status_of_named(global: &GlobalOptions) -> Result<ClusterStatus> {
    let ssh = Arc::new(Ssh::new(global.ssh.to_login())?);
    ssh.tunnel().await?;
    let client = new_client(global, named_servers(global)?, ssh)?;
    Ok(client.cluster_status().await?)
}

fn address<'a>(status: &'a ClusterStatus, machine_id: &str) -> Option<&'a str> {
    let member = status.members.iter().find(|it| it.machine_id == machine_id);
    member.map(|it| it.address.as_str())
}

/// Whether `server` has the address or the host name of `member`.
fn is_server(member: &Member, server: &Endpoint) -> bool {
    let names = [&member.address, &member.hostname].into_iter();
    let mut own = names.filter_map(|name| Endpoint::of_member(name).ok());
    own.any(|it| it.address == server.address)
}

/// Whether `name` is the IP address or the host name of `member`.
fn is_at(member: &Member, name: &str) -> bool {
    let ip = host(&format!("https://{}", member.address));
    member.hostname == name || ip.is_ok_and(|ip| ip.as_deref() == Some(name))
}

/// The host of an endpoint. `None` for a unix socket.
fn host(url: &str) -> Result<Option<String>> {
    Ok(match Endpoint::parse(url)?.address {
        Address::Tcp { host, .. } => Some(host),
        Address::Unix(_) => None,
    })
}
