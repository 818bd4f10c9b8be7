//! `/fleet/v2/cluster/network`: shows, enables and disables the cluster's network.
//!
//! A new network becomes active when all paths between the machines work. A closed network also
//! blocks the ports that units have not declared.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_types::v2::{NetworkMachine, NetworkRequest, NetworkStatus};
use axum::extract::State;
use model::address::address_of_service;
use model::condition::Subject;
use model::network::{DEFAULT_RANGE, Network, UnitPorts, parse_range};
use model::{Cluster, Machine, MachineId};
use records::{AccessList, RecordKind};
use unitfile::UnitName;

use crate::Api;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::{Json, NoContent};

pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Json<NetworkStatus>, ApiError> {
    let list = read_list(&api).await?;
    let status = api.query(move |snapshot| describe_with_ports(&list, snapshot.cluster()));
    Ok(Json::of(&status.await?))
}

/// Enables the network, and closes it on request. Starts over if another change comes first.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    body: JsonBody<NetworkRequest>,
) -> Result<NoContent, ApiError> {
    let request = body.read_small().await?;
    loop {
        let list = read_list(&api).await?;
        let cluster = api
            .read_records(&[RecordKind::Machines, RecordKind::Conditions])
            .await?;
        let mut network = match list.network {
            None => new_network(&request, &list)?,
            Some(Network { range, .. })
                if request.range.is_some_and(|requested| requested != range) =>
            {
                return Err(ApiError::conflict(format!(
                    "the network has the range {range}; to change it, run \"fleetctl cluster network disable\" first"
                )));
            }
            Some(network) => network,
        };
        if request.closed && !network.closed {
            ensure_closable(&cluster)?;
            network.closed = true;
        }
        if list.network == Some(network) {
            return Ok(NoContent);
        }
        let is_written = try_write(&api, &list, Some(network)).await?;
        if is_written {
            return Ok(NoContent);
        }
    }
}

fn new_network(request: &NetworkRequest, list: &AccessList) -> Result<Network, ApiError> {
    let range = parse_range(&request.range.unwrap_or(DEFAULT_RANGE).to_string());
    let range = range.map_err(|error| ApiError::bad_request(format!("range: {error}")))?;
    // check the members' addresses here, because a machine that is off cannot report a collision
    let mut members = list.members.values();
    if let Some(member) =
        members.find(|member| member.address.parse().is_ok_and(|ip| range.contains(ip)))
    {
        return Err(ApiError::conflict(format!(
            "the range {range} collides with the address {} of a member; choose another range",
            member.address
        )));
    }
    Ok(Network {
        range,
        active: false,
        closed: false,
    })
}

/// Refuses a closed network unless each machine can tell which unit listens on a port. Otherwise a
/// machine would block its own services. Only a machine that cannot tell has the condition
/// `Listeners`.
fn ensure_closable(cluster: &Cluster) -> Result<(), ApiError> {
    for id in cluster.machines.keys() {
        if let Some(found) = cluster.condition(id, &Subject::Listeners) {
            return Err(ApiError::conflict(format!(
                "machine {} cannot be in a closed network: {}",
                id.short(),
                found.reason
            )));
        }
    }
    Ok(())
}

/// Returns false if another change came first.
async fn try_write(
    api: &Api,
    list: &AccessList,
    network: Option<Network>,
) -> Result<bool, ApiError> {
    let written = api.cluster()?.records.change_network(list, network).await;
    written.map_err(|error| ApiError::registry("changing the network", &error))
}

pub(crate) async fn delete(State(api): State<Arc<Api>>) -> Result<NoContent, ApiError> {
    let list = read_list(&api).await?;
    let is_behind_nat = |id: &&MachineId| list.peer(id).is_some_and(|peer| peer.behind_nat);
    if let Some(id) = list
        .members
        .keys()
        .find(is_behind_nat)
        .map(MachineId::short)
    {
        return Err(ApiError::conflict(format!(
            "machine {id} is behind NAT and needs the network; run \"fleetctl cluster remove {id}\" first"
        )));
    }
    let claims = api.read_records(&[RecordKind::Claims]).await?.claims;
    let is_inside = |ip: &_| {
        list.network
            .is_some_and(|network| network.active && network.range.contains(*ip))
    };
    if let Some(ip) = claims.keys().filter_map(address_of_service).find(is_inside) {
        return Err(ApiError::conflict(format!(
            "a unit has Address={ip} in the network; stop it, or give it another address"
        )));
    }
    loop {
        let list = read_list(&api).await?;
        let is_written = try_write(&api, &list, None).await?;
        if is_written {
            return Ok(NoContent);
        }
    }
}

pub(super) async fn read_list(api: &Api) -> Result<AccessList, ApiError> {
    let list = api.cluster()?.records.read_access_list().await;
    list.map_err(|error| ApiError::registry("reading the members", &error))
}

impl Api {
    /// The last known access list, if the cluster has a network.
    pub(crate) fn network_members(&self) -> Option<AccessList> {
        let list = self.cluster.as_ref()?.access_list.subscribe();
        let list = list.borrow();
        list.network.map(|_| list.clone())
    }
}

/// Describes the network, without the ports.
pub(crate) fn describe(list: &AccessList, cluster: &Cluster) -> NetworkStatus {
    let machines = cluster.machines.values();
    NetworkStatus {
        network: list.network,
        machines: machines
            .map(|machine| describe_machine(list, cluster, machine))
            .collect(),
        ..NetworkStatus::default()
    }
}

/// Compares the network that the access list prescribes with the state that a machine reports. A
/// machine without a network reports no state, and it reports an address only in an active one.
fn describe_machine(list: &AccessList, cluster: &Cluster, machine: &Machine) -> NetworkMachine {
    let is_closed = list.network.is_some_and(|network| network.is_closed());
    let (peer, state) = (list.peer(&machine.id), machine.network.as_deref());
    let silent = state.iter().flat_map(|state| &state.unreachable);
    let problem = match state {
        Some(state) => &state.problem,
        None if list.network.is_none() => "",
        None if peer.is_none() => {
            "it has no address; it must be a member, and the range must have room"
        }
        None => "fleetd has not set it up; see \"journalctl -u fleet\" there",
    };
    let is_adjusting = state.is_some_and(|state| state.connecting || state.closed != is_closed);
    let is_active_here = state.map(|state| state.address.is_some());
    let should_be_active = list.network.map(|network| network.active);
    NetworkMachine {
        machine_id: machine.id.to_string(),
        address: peer.map(|peer| peer.address),
        port: list
            .members
            .get(&machine.id)
            .map_or(0, |member| member.port),
        behind_nat: peer.is_some_and(|peer| peer.behind_nat),
        changing: is_adjusting || is_active_here != should_be_active,
        problem: problem.to_owned(),
        unreachable: silent
            .filter(|id| cluster.machines.contains_key(*id))
            .map(ToString::to_string)
            .collect(),
    }
}

/// Why other machines may not reach a unit.
pub(crate) fn problems_of_unit(
    list: Option<&AccessList>,
    cluster: &Cluster,
    unit: &UnitName,
) -> Vec<String> {
    let name = |id: &str| match cluster.machines.get(id) {
        Some(machine) if !machine.hostname.is_empty() => machine.hostname.clone(),
        _ => id.chars().take(8).collect(),
    };
    let states = cluster.unit_states.get(unit).into_iter();
    let ids = Vec::from_iter(
        states
            .flat_map(|by_machine| by_machine.keys())
            .map(MachineId::as_str),
    );
    list.map_or_else(Vec::new, |list| {
        describe(list, cluster).problems(Some(&ids), name)
    })
}

fn describe_with_ports(list: &AccessList, cluster: &Cluster) -> NetworkStatus {
    let add_except = |all: &mut UnitPorts, found: &UnitPorts, except: &BTreeSet<u16>| {
        for (unit, ports) in found.iter().filter(|(_, ports)| !ports.is_subset(except)) {
            all.entry(unit.clone()).or_default().extend(ports - except);
        }
    };
    let mut status = describe(list, cluster);
    for (id, ports) in cluster.private_ports() {
        let cluster_port = BTreeSet::from_iter(list.members.get(id).map(|member| member.port));
        add_except(&mut status.private_ports, &ports.declared, &cluster_port);
        add_except(
            &mut status.undeclared_ports,
            &ports.listening,
            &ports.all_declared(),
        );
    }
    status
}
