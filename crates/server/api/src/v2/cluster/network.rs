//! `/fleet/v2/cluster/network`: shows, enables and disables the cluster's network.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::v2::{NetworkMachine, NetworkRequest, NetworkStatus};
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use model::address::address_of_service;
use model::network::{DEFAULT_RANGE, Network, SSH_PORT, parse_range};
use model::requirements::Exposure;
use model::{Cluster, Machine, MachineId, protocol};
use records::{AccessList, RecordKind};
use unitfile::UnitName;

use crate::error::ApiError;
use crate::request::read_small_json;
use crate::{Api, json, releases};

pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Response, ApiError> {
    let list = read_list(&api).await?;
    let status = api.query(move |snapshot| NetworkStatus {
        private_ports: private_ports(&list, snapshot.cluster()),
        ..describe(&list, snapshot.cluster())
    });
    Ok(json::response(&status.await?))
}

pub(crate) async fn put(State(api): State<Arc<Api>>, body: Body) -> Result<StatusCode, ApiError> {
    let request: NetworkRequest = read_small_json(body).await?;
    let list = read_list(&api).await?;
    if let Some(Network { range, .. }) = list.network {
        if request.range.is_some_and(|it| it != range) {
            return Err(ApiError::conflict(format!(
                "the network has the range {range}; to change it, run \"fleetctl cluster network disable\" first"
            )));
        }
        return Ok(StatusCode::NO_CONTENT);
    }
    let range = parse_range(&request.range.unwrap_or(DEFAULT_RANGE).to_string());
    let range = range.map_err(|error| ApiError::bad_request(format!("range: {error}")))?;
    let cluster = api.read_records(&[RecordKind::Machines]).await?;
    releases::require(&cluster, protocol::NETWORK, "the network")?;
    // a machine that is off cannot compare the range with its routes
    let mut members = list.members.values();
    if let Some(member) = members.find(|it| it.address.parse().is_ok_and(|ip| range.contains(ip))) {
        return Err(ApiError::conflict(format!(
            "the range {range} collides with the address {} of a member; choose another range",
            member.address
        )));
    }
    let written = api
        .cluster()?
        .records
        .put_network(
            None,
            Network {
                range,
                active: false,
            },
        )
        .await;
    written.map_err(|error| ApiError::registry("enabling the network", &error))?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn delete(State(api): State<Arc<Api>>) -> Result<StatusCode, ApiError> {
    let list = read_list(&api).await?;
    let is_hidden = |id: &&MachineId| list.peer(id).is_some_and(|it| it.behind_nat);
    if let Some(id) = list.members.keys().find(is_hidden).map(MachineId::short) {
        return Err(ApiError::conflict(format!(
            "machine {id} is behind NAT and needs the network; run \"fleetctl cluster remove {id}\" first"
        )));
    }
    let claims = api.read_records(&[RecordKind::Claims]).await?.claims;
    let is_inside = |ip: &_| {
        list.network
            .is_some_and(|it| it.active && it.range.contains(*ip))
    };
    if let Some(ip) = claims.keys().filter_map(address_of_service).find(is_inside) {
        return Err(ApiError::conflict(format!(
            "a unit has Address={ip} in the network; stop it, or give it another address"
        )));
    }
    let removed = api.cluster()?.records.remove_network().await;
    removed.map_err(|error| ApiError::registry("disabling the network", &error))?;
    Ok(StatusCode::NO_CONTENT)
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
    let describe = |machine: &Machine| {
        let (peer, state) = (list.peer(&machine.id), machine.network.as_deref());
        let silent = state.iter().flat_map(|it| &it.unreachable);
        let problem = match state {
            Some(state) => &state.problem,
            None if list.network.is_none() => "",
            None if !machine.protocols.include(protocol::NETWORK) => {
                "it runs an earlier release, and its ports are open; upgrade it"
            }
            None if peer.is_none() => {
                "it has no address; it must be a member, and the range must have room"
            }
            None => "fleetd has not set it up; see \"journalctl -u fleet\" there",
        };
        NetworkMachine {
            machine_id: machine.id.to_string(),
            address: peer.map(|it| it.address),
            port: list.members.get(&machine.id).map_or(0, |it| it.port),
            behind_nat: peer.is_some_and(|it| it.behind_nat),
            changing: state.is_some_and(|it| it.connecting)
                || state.map(|it| it.address.is_some()) != list.network.map(|it| it.active),
            problem: problem.to_owned(),
            unreachable: silent
                .filter(|id| cluster.machines.contains_key(*id))
                .map(ToString::to_string)
                .collect(),
        }
    };
    NetworkStatus {
        network: list.network,
        machines: cluster.machines.values().map(describe).collect(),
        private_ports: BTreeMap::new(),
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
    let ids = Vec::from_iter(states.flat_map(|it| it.keys()).map(MachineId::as_str));
    list.map_or_else(Vec::new, |it| {
        describe(it, cluster).problems(Some(&ids), name)
    })
}

fn private_ports(list: &AccessList, cluster: &Cluster) -> BTreeMap<String, BTreeSet<u16>> {
    let mut of_machines: BTreeMap<&MachineId, Exposure> = BTreeMap::new();
    let mut of_copies = Vec::new();
    for copy in cluster.copies() {
        if let Some(record) = cluster.files.get(&copy.state.hash) {
            let ports = Exposure::of(copy.unit, &record.file, &copy.state.ports);
            of_machines
                .entry(&copy.machine.id)
                .or_default()
                .add(ports.clone());
            of_copies.push((copy, ports));
        }
    }
    let mut private: BTreeMap<String, BTreeSet<u16>> = BTreeMap::new();
    for (copy, ports) in of_copies {
        let id = &copy.machine.id;
        let vital = [SSH_PORT, list.members.get(id).map_or(0, |it| it.port)];
        let closed = BTreeSet::from_iter(of_machines[id].private());
        for port in ports
            .private()
            .filter(|it| closed.contains(it) && !vital.contains(it))
        {
            private
                .entry(copy.unit.to_string())
                .or_default()
                .insert(port);
        }
    }
    private
}
