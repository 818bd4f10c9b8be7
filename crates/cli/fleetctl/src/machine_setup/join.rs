//! Makes this machine a member of a cluster, or connects a member to the others again.

use std::io;
use std::slice;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use api_types::v2::{JoinRequest, JoinResponse, Member};
use client::{Client, ClientError, Endpoint, HandshakeTimeout, HttpError};
use identity::tls::AuthorityReplaced;
use identity::{JoinToken, KeyPair, MachineIdentity, NetworkKey, secret_hash, tls};
use terminal::output;
use tokio::time::{Instant, sleep};

use super::fleet_conf::FleetConf;
use super::probe::Probe;
use super::this_machine::{LocalPaths, ThisMachine, own_addresses};
use super::{address_notes, installation};
use crate::args::GlobalOptions;
use crate::connect::connect_to_members;

/// Maximum number of addresses that are saved.
const MAX_ADDRESSES: usize = 32;

/// Interval between requests to members that do not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Starts fleetd, and returns when the machine is a member. An interrupted call can be repeated.
///
/// `addresses` are those of members, separated by commas; they get `wait` to answer.
///
/// # Errors
/// If no member answers or admits the machine, or the machine cannot be set up.
pub(crate) async fn join(
    global: &GlobalOptions,
    addresses: &str,
    token: Option<&str>,
    wait: Duration,
    paths: &LocalPaths,
) -> anyhow::Result<()> {
    let token: Option<JoinToken> = token.map(str::parse).transpose()?;
    let addresses = addresses.split(',').map(str::trim);
    let members: Vec<Endpoint> = addresses
        .map(Endpoint::of_member)
        .collect::<Result<_, _>>()?;
    let machine = ThisMachine::new(global, paths, &members, token.as_ref()).await?;
    let conf = FleetConf::load(&paths.config)?;
    installation::complete(&paths.config).await?;
    let directory = machine.identity_directory();
    let is_member = match machine.identity()? {
        Some(identity) => reconnect(global, &members, identity, token.as_ref(), &machine).await?,
        None => false,
    };
    if !is_member {
        let Some(token) = &token else {
            bail!(
                "{} refuses this machine's certificate: the machine was removed from the cluster, is a copy of a \
                 member, or was off when the CA was replaced. To join, run \"fleetctl cluster token\" there, and the command that it prints here",
                names(&members)
            );
        };
        if directory.exists() {
            // an interrupted command may have left the key of the refused certificate there
            _ = std::fs::remove_file(machine.join_file());
        }
        machine.discard_identity().await?;
        let identity = request_identity(global, &members, token, &machine, &conf, wait);
        let (identity, access_list) = identity.await?;
        identity.save(&directory)?;
        if let Some(list) = access_list {
            machine.save_access_list(list.as_bytes())?;
        }
        output::eprint(&format!("Certificate saved in {}", directory.display()));
    }
    machine.start_fleetd().await?;
    // delete the key of this join, so that joining again after a removal generates a new one
    let _ = std::fs::remove_file(machine.join_file());
    output::eprint("fleet.service enabled and started");
    output::print(&format!("Machine {} joined the cluster", machine.name()));
    Ok(())
}

/// Tries the `identity` that an earlier `join` has saved with each of `members`. If all accept it,
/// saves their addresses for the next start of fleetd, and returns `true`.
///
/// Returns `false` if the machine needs a new certificate, because
///
/// - a member refuses the present one,
/// - the cluster has replaced its CA, or
/// - a backup of another cluster was restored on a member.
///
/// Only the last two cases allow a token for another CA than that of `identity`.
async fn reconnect(
    global: &GlobalOptions,
    members: &[Endpoint],
    mut identity: MachineIdentity,
    token: Option<&JoinToken>,
    machine: &ThisMachine,
) -> anyhow::Result<bool> {
    let is_token_for_other_ca = token.is_some_and(|token| !token.is_for(&identity.ca));
    for member in members {
        let certificate_and_key = Some((identity.certificate.as_str(), identity.key.as_str()));
        let config = tls::client_config(&identity.ca, certificate_and_key, &[])?;
        let client = connect_to_members(global, slice::from_ref(member), config)?;
        match client.cluster_status().await {
            Err(ClientError::Http(HttpError::Unreachable { source, .. }))
                if AuthorityReplaced::has_caused(&source) =>
            {
                ensure!(
                    is_token_for_other_ca || token.is_none(),
                    "the cluster has replaced its CA, and the token is older: run \"fleetctl cluster token\" \
                     on {member}"
                );
                return Ok(false);
            }
            Err(error) if is_token_for_other_ca && is_unanswered(&error) => {
                return Err(explain(error, slice::from_ref(member)));
            }
            _ if is_token_for_other_ca => {
                ensure!(
                    was_restored_as_other_cluster(machine, member).await,
                    "this machine is a member of another cluster: run \"fleetctl cluster remove\" there, and \"rm -r \
                     /var/lib/fleet/identity && systemctl restart fleet\" here"
                );
                return Ok(false);
            }
            Ok(_) => {}
            // the machine has been removed, or the member does not know of it yet
            Err(ClientError::Api {
                code: 401 | 403, ..
            }) => return Ok(false),
            Err(error) => return Err(explain(error, slice::from_ref(member))),
        }
        // after a failure, the machine keeps the list of accepted certificates that it has
        if let Ok(list) = client.access_list().await {
            machine.save_access_list(&list)?;
        }
    }
    identity.members = addresses_to_save(members, identity.members);
    MachineIdentity::save_members(&machine.identity_directory(), &identity.members)?;
    MachineIdentity::remove_copy_mark(&machine.identity_directory())?;
    Ok(true)
}

/// Whether `member`, which has another CA, has left this machine's cluster through a restore.
///
/// For example, m1 and m2 form a cluster, and a backup of another cluster is restored on m1. The
/// cluster of m2 then still lists m1, and is no longer writable. m2 may follow m1.
async fn was_restored_as_other_cluster(machine: &ThisMachine, member: &Endpoint) -> bool {
    let is_member = |known: &Member| {
        [&known.address, &known.hostname].into_iter().any(|name| {
            Endpoint::of_member(name)
                .is_ok_and(|endpoint| endpoint.host_and_port() == member.host_and_port())
        })
    };
    let status = machine.client.cluster_status().await;
    status.is_ok_and(|status| !status.writable && status.members.iter().any(is_member))
}

/// The addresses of the command line, and then the others. A name stays a name, because its address may
/// change.
fn addresses_to_save(given: &[Endpoint], others: Vec<String>) -> Vec<String> {
    let mut addresses: Vec<String> = given.iter().map(Endpoint::host_and_port).collect();
    for other in others {
        if !addresses.contains(&other) {
            addresses.push(other);
        }
    }
    addresses.truncate(MAX_ADDRESSES);
    addresses
}

fn names(members: &[Endpoint]) -> String {
    let names: Vec<String> = members.iter().map(ToString::to_string).collect();
    names.join(", ")
}

/// Asks a member for a certificate. Also returns the access list, if the cluster has a network.
async fn request_identity(
    global: &GlobalOptions,
    members: &[Endpoint],
    token: &JoinToken,
    machine: &ThisMachine,
    conf: &FleetConf,
    wait: Duration,
) -> anyhow::Result<(MachineIdentity, Option<String>)> {
    let port = conf.cluster_port;
    let key_pair = KeyPair::load_or_generate(&machine.join_file())?;
    // The member connects back and expects this answer, to check that it has reached this machine.
    // It is derived from the private key, so no other machine could give it.
    let probe_answer = secret_hash(&key_pair.key);
    let request = JoinRequest {
        secret: token.secret.clone(),
        machine_id: machine.id.to_string(),
        certificate_request: key_pair.certificate_request,
        port,
        probe: probe_answer.clone(),
        network_key: NetworkKey::derive(&key_pair.key).public(),
        own_addresses: own_addresses().into_iter().take(MAX_ADDRESSES).collect(),
    };
    let client = connect_to_members(global, members, tls::join_config(token)?)?;
    let probe = Probe::open(port, probe_answer).await?;
    output::set_status_line(&format!("Requesting a certificate from {}", names(members)));
    let response = send(&client, &request, token, members, wait).await;
    output::set_status_line("");
    probe.close().await;
    let response = response.map_err(|error| explain(error, members))?;
    ensure!(
        token.is_for(&response.ca),
        "{} returned the certificate of another CA",
        names(members)
    );
    let own = address_notes::about_this_machine(&response, conf);
    let other = address_notes::about_member(members, &response);
    own.iter()
        .chain(&other)
        .for_each(|note| output::eprint(note));
    let identity = MachineIdentity {
        ca: response.ca,
        certificate: response.certificate,
        key: key_pair.key,
        members: addresses_to_save(members, response.members),
        new_authority_key: None,
        is_new_member: true,
    };
    Ok((identity, response.access_list))
}

/// Sends the request. If no member answers, repeats it for up to `wait`: the members may start at the same
/// time as this machine.
async fn send(
    client: &Client,
    request: &JoinRequest,
    token: &JoinToken,
    members: &[Endpoint],
    wait: Duration,
) -> Result<JoinResponse, ClientError> {
    let deadline = Instant::now() + wait;
    let mut is_announced = false;
    loop {
        let error = match client.join(request).await {
            Err(error) if is_temporary(&error, token) && Instant::now() < deadline => error,
            response => return response,
        };
        if !is_announced {
            let cause = output::error_chain(&error);
            output::eprint(&format!("Waiting for {}: {cause}", names(members)));
            is_announced = true;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Whether the error may only mean that the member is still starting.
fn is_temporary(error: &ClientError, token: &JoinToken) -> bool {
    match error {
        ClientError::Http(HttpError::Unreachable { source, .. }) => tls_error(source).is_none(),
        ClientError::Http(error) => !matches!(error, HttpError::TooOld(_)),
        // A token that the operator has chosen names no CA. It may be refused at first, because
        // `cluster init` activates it only after fleetd has started.
        ClientError::Api { code: 403, .. } => token.ca.is_none(),
        ClientError::Api { code, .. } => *code >= 500,
        _ => false,
    }
}

/// Whether the member was unreachable for another reason than a TLS error.
fn is_unanswered(error: &ClientError) -> bool {
    matches!(error, ClientError::Http(HttpError::Unreachable { source, .. }) if tls_error(source).is_none())
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Explains why a member has not answered, or has refused.
fn explain(error: ClientError, members: &[Endpoint]) -> anyhow::Error {
    let member = names(members);
    match error {
        ClientError::Http(HttpError::Unreachable { source, .. }) => match tls_error(&source) {
            Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
                anyhow!("the token is for another cluster than that of {member}")
            }
            _ if source
                .get_ref()
                .is_some_and(|cause| cause.is::<HandshakeTimeout>()) =>
            {
                anyhow!("cannot reach {member}: {source}")
            }
            _ => anyhow!(
                "cannot reach {member}: {source}; check the address, and that the member's firewall \
                     allows the port"
            ),
        },
        other => anyhow::Error::new(other).context("Unable to join"),
    }
}
