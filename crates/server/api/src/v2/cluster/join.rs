//! `POST /fleet/v2/cluster/join`: makes a machine a member. The only request that needs no
//! certificate.
//!
//! The new machine serves a text, the probe, on its cluster port, and sends the same text in its
//! request. This member connects back and compares them, to prove that the port is reachable.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{JoinRequest, JoinResponse};
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use identity::{Fingerprint, NetworkKey, Subject, secret_hash};
use members::{ClusterHandle, ConnectionAddresses, is_left_out};
use model::network::Network;
use model::{MachineId, UnknownFields};
use records::{AccessList, JoinCheck, MemberRecord};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::network::read_list;
use super::{read_authority, read_authority_record, read_replacement, sign};
use crate::Api;
use crate::clock;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::Json;

/// Maximum time for the new machine to answer on its port.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The length of the text on the new machine's port. Shorter ones could be there by accident.
const PROBE_BYTES: std::ops::RangeInclusive<usize> = 16..=256;

/// Limits the tokens that are checked at a time, because anyone may send some.
static CHECKS: Semaphore = Semaphore::const_new(8);

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    addresses: Option<Extension<ConnectionAddresses>>,
    body: JsonBody<JoinRequest>,
) -> Result<Json<JoinResponse>, ApiError> {
    let cluster = api.cluster()?;
    let Some(Extension(addresses)) = addresses else {
        let message = "machines join through the cluster's port, not through this socket";
        return Err(ApiError::bad_request(message));
    };
    let request = body.read_small().await?;
    let id = MachineId::parse(&request.machine_id).map_err(ApiError::bad_request)?;
    let mut behind_nat = false;
    let member = match check(cluster, &request, &id).await? {
        JoinCheck::InvalidToken => {
            let message = "the join token is unknown or has expired: \"fleetctl cluster token\" makes a new one";
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
        JoinCheck::ExpiredToken(age) => {
            let message = format!(
                "the join token has expired {} ago, by the clock of this member: \"fleetctl cluster token\" \
                 makes a new one; if it is new, \"fleetctl cluster status\" names the machine whose clock is wrong",
                model::format_time_span(age.as_secs().max(1))
            );
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
        JoinCheck::AlreadyMember(member) => {
            // A member may join again in two cases: it has missed a replacement of the CA and needs
            // a new certificate, or it repeats the request with which it has joined.
            let replacement = read_replacement(cluster).await?;
            if replacement.is_some_and(|replacement| is_left_out(&member, &replacement)) {
                behind_nat = check_path(&api, &id, addresses.client, &request).await?;
                let new = new_member(cluster, &id, addresses.client, &request).await?;
                let replace = |stored: &MemberRecord| {
                    (*stored == *member || *stored == new).then(|| new.clone())
                };
                let replaced = cluster.records.update_member(&id, replace).await;
                joined(replaced, &id, new)?
            } else if member.certificate_request == request.certificate_request {
                if member.peer.is_none() && api.network_members().is_some() {
                    behind_nat = check_path(&api, &id, addresses.client, &request).await?;
                }
                *member
            } else {
                return Err(ApiError::conflict(format!(
                    "machine {id} is a member already: if it was installed again, run \"fleetctl cluster \
                     remove {id}\" first; if it is another machine, give it another machine-id"
                )));
            }
        }
        JoinCheck::Permitted(permit) => {
            behind_nat = check_path(&api, &id, addresses.client, &request).await?;
            let new = new_member(cluster, &id, addresses.client, &request).await?;
            let added = cluster.records.add_member(&permit, &id, &new).await;
            joined(added, &id, new)?
        }
    };
    let list = add_to_network(&api, &id, &request, behind_nat).await?;
    Ok(Json::of(&JoinResponse {
        behind_nat,
        access_list: list.and_then(|list| serde_json::to_string(&list).ok()),
        ca: read_authority_record(cluster).await?.certificate,
        certificate: member.certificate,
        address: member.address,
        members: known_members(cluster, addresses.local),
    }))
}

async fn check(
    cluster: &ClusterHandle,
    request: &JoinRequest,
    id: &MachineId,
) -> Result<JoinCheck, ApiError> {
    // fails only if the semaphore is closed, which never happens
    let _permit = CHECKS.acquire().await;
    let (hash, now) = (secret_hash(&request.secret), clock::unix_time());
    cluster
        .records
        .check_join(&hash, now, id)
        .await
        .map_err(|error| ApiError::registry("checking a join token", &error))
}

/// Checks that the members can reach the machine. Returns true if it is behind NAT, so that they
/// reach it only through the private network.
async fn check_path(
    api: &Api,
    id: &MachineId,
    address: IpAddr,
    request: &JoinRequest,
) -> Result<bool, ApiError> {
    let list = read_list(api).await?;
    if let Some(network) = list.network {
        check_network_peer(&list, network, id, request).map_err(ApiError::conflict)?;
    }
    let own = &request.own_addresses;
    // NAT shows in a request from an address that the machine does not have itself
    let is_translated =
        !own.is_empty() && !own.contains(&address.to_canonical()) && !address.is_loopback();
    if !is_translated {
        return check_port(address, request, "").await.map(|()| false);
    }
    let remedy = "; a machine behind NAT can also join after \"fleetctl cluster network enable\"";
    match check_port(address, request, remedy).await {
        Err(_) if list.network.is_some_and(|network| network.active) => Ok(true),
        checked => checked.map(|()| false),
    }
}

/// Checks that the machine can join the private network: it has a key of its own, its addresses are
/// outside of the range, and the range has a free address.
fn check_network_peer(
    list: &AccessList,
    network: Network,
    id: &MachineId,
    request: &JoinRequest,
) -> Result<(), String> {
    let others = list.members.keys().filter(|other| *other != id);
    let peers = Vec::from_iter(others.filter_map(|other| list.peer(other)));
    let (range, key) = (network.range, &request.network_key);
    if !NetworkKey::is_valid(key) || peers.iter().any(|peer| peer.key == *key) {
        Err("the cluster has a network, and this machine has no key of its own for it".to_owned())
    } else if let Some(ip) = request
        .own_addresses
        .iter()
        .find(|address| range.contains(**address))
    {
        Err(format!(
            "this machine's address {ip} collides with the cluster's network {range}; change one of them"
        ))
    } else if network
        .free_address(&peers.iter().map(|peer| peer.address).collect())
        .is_none()
    {
        Err(format!(
            "the cluster's network {range} is full; remove a member, or choose a larger range"
        ))
    } else {
        Ok(())
    }
}

/// Adds the machine to the private network, if the cluster has one. Returns the new access list.
async fn add_to_network(
    api: &Api,
    id: &MachineId,
    request: &JoinRequest,
    behind_nat: bool,
) -> Result<Option<AccessList>, ApiError> {
    if !NetworkKey::is_valid(&request.network_key) || read_list(api).await?.network.is_none() {
        return Ok(None);
    }
    let added =
        api.cluster()?
            .records
            .add_peer(&api.registry, id, &request.network_key, behind_nat);
    added
        .await
        .map(Some)
        .map_err(|error| ApiError::registry("adding a member", &error))
}

/// Checks that this member can connect to the machine's port.
async fn check_port(address: IpAddr, request: &JoinRequest, remedy: &str) -> Result<(), ApiError> {
    let (port, probe) = (request.port, request.probe.as_bytes());
    if !PROBE_BYTES.contains(&probe.len()) {
        let (min, max) = (PROBE_BYTES.start(), PROBE_BYTES.end());
        let message = format!("probe: expected a text of {min} to {max} bytes");
        return Err(ApiError::bad_request(message));
    }
    let answer = timeout(PROBE_TIMEOUT, read_probe(address, port, probe.len())).await;
    let problem = match answer {
        Ok(Ok(answer)) if answer == probe => return Ok(()),
        Ok(Ok(_)) => "another program or machine answers".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no answer".to_owned(),
    };
    Err(ApiError::bad_request(format!(
        "the members cannot connect to port {port} of {address}: {problem}; open the port (TCP) in the \
         firewall, or set another cluster_port in fleet.conf{remedy}"
    )))
}

async fn read_probe(address: IpAddr, port: u16, length: usize) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect((address, port)).await?;
    let mut answer = vec![0; length];
    match stream.read_exact(&mut answer).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Vec::new()),
        result => result.map(|_| answer),
    }
}

/// Signs a certificate for a machine.
async fn new_member(
    cluster: &ClusterHandle,
    id: &MachineId,
    address: IpAddr,
    request: &JoinRequest,
) -> Result<MemberRecord, ApiError> {
    let authority = read_authority(cluster).await?;
    let certificate_request = request.certificate_request.clone();
    let subject = Subject::Machine(id.clone());
    let certificate = sign(authority, certificate_request.clone(), subject, None).await?;
    let fingerprint = Fingerprint::of_pem(&certificate).map_err(ApiError::bad_request)?;
    Ok(MemberRecord {
        fingerprint: fingerprint.to_string(),
        address: address.to_string(),
        port: request.port,
        // fleetd adds it when it starts there
        hostname: String::new(),
        certificate,
        certificate_request,
        renewal: None,
        peer: None,
        preferred_network: cluster.access_list.preferred_network(),
        unknown_fields: UnknownFields::default(),
    })
}

/// Returns the member if its record was written.
fn joined(
    written: Result<bool, records::Error>,
    id: &MachineId,
    member: MemberRecord,
) -> Result<MemberRecord, ApiError> {
    if written.map_err(|error| ApiError::registry("adding a member", &error))? {
        tracing::info!(%id, address = %member.address, "machine has joined the cluster");
        Ok(member)
    } else {
        Err(ApiError::conflict(
            "the join token was withdrawn, or a machine with the same machine-id joins at the same time",
        ))
    }
}

/// Returns the addresses of the members. The first one is that at which the new machine has reached
/// this member: others may be unreachable.
fn known_members(cluster: &ClusterHandle, reached: SocketAddr) -> Vec<String> {
    let mut members = vec![reached.to_string()];
    let others = cluster.access_list.addresses().into_iter();
    members.extend(others.filter(|address| *address != reached.to_string()));
    members
}
