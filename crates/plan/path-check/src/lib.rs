//! Which connections `fleetctl cluster check` tries, and what their outcomes mean.
//!
//! Each machine opens a [`TestPort`]. Then each makes its [`attempts`], and [`judge`] compares the
//! outcomes. A machine also connects to itself, which tells a blocked port from one without a listener.

mod firewall;
mod judge;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use api_types::v2::LinkState;
use model::address::{IpNetwork, is_public};
use model::names::{MEMBER, Zone};
use model::{Cluster, Machine};
use serde::{Deserialize, Serialize};

pub use firewall::Firewall;
pub use judge::judge;

/// The number of other machines that one machine tries.
const MAX_PEERS: usize = 31;
/// The number of them whose units it tries as well.
const MAX_PEERS_WITH_UNITS: usize = 4;

/// What is known about a member.
#[derive(Debug, Clone, Default)]
pub struct Host {
    /// Its machine ID.
    pub id: String,
    /// Its name in messages.
    pub name: String,
    /// Its cluster port, as `host:port`.
    pub member: String,
    /// The address that names give for it; none while it is not registered.
    pub address: Option<IpAddr>,
    /// The addresses of its interfaces, and the one that it has registered.
    pub addresses: BTreeSet<IpAddr>,
    /// The endpoints of its units, with their names.
    pub units: BTreeMap<SocketAddr, String>,
    /// The ports that the cluster's network closes there. Members may still reach them on all addresses.
    pub closed: BTreeSet<u16>,
    /// The port that it has opened.
    pub test_port: Option<TestPort>,
    /// What became of its attempts.
    pub outcomes: Outcomes,
    /// Why it has not taken part.
    pub error: Option<String>,
}

/// A port that sends back what it receives, for the time of a check.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct TestPort {
    /// A number that a unit could get.
    pub number: u16,
    /// The firewall of its machine.
    pub firewall: Firewall,
}

/// The connections that one machine is to make.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Attempts {
    /// The members whose cluster port it tests.
    pub members: Vec<String>,
    /// Test ports, which get small and large packets.
    pub echoes: BTreeSet<SocketAddr>,
    /// Ports of units, which get no data.
    pub ports: BTreeSet<SocketAddr>,
}

/// What became of [`Attempts`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Outcomes {
    /// The cluster ports, by machine ID.
    pub members: BTreeMap<String, LinkState>,
    /// Where the members have last answered, as `host:port`.
    pub found: BTreeMap<String, String>,
    /// The other ports.
    pub ports: BTreeMap<SocketAddr, LinkState>,
}

impl Host {
    fn echo(&self) -> Option<SocketAddr> {
        Some((self.address?, self.test_port?.number).into())
    }

    fn member_ip(&self) -> Option<IpAddr> {
        ip_of(&self.member)
    }

    /// The public addresses at which the port of an endpoint may be open.
    fn public(&self, endpoint: SocketAddr) -> impl Iterator<Item = SocketAddr> {
        let all = self.addresses.iter().copied().chain([endpoint.ip()]);
        let is_open = !self.closed.contains(&endpoint.port());
        all.filter(move |ip| is_open && is_public(*ip))
            .map(move |ip| (ip, endpoint.port()).into())
    }

    fn reaches(&self, port: SocketAddr) -> bool {
        self.outcomes.ports.get(&port) == Some(&LinkState::Works)
    }
}

fn ip_of(host_and_port: &str) -> Option<IpAddr> {
    host_and_port.parse().ok().map(|it: SocketAddr| it.ip())
}

fn on_loopback(endpoint: SocketAddr) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, endpoint.port()).into()
}

/// Adds the addresses and the units that the records have.
pub fn add_records(hosts: &mut [Host], cluster: &Cluster) {
    let (zone, copies) = (Zone::of(cluster), cluster.copies());
    let private_ports = cluster.private_ports();
    for host in hosts {
        let Some(machine) = cluster.machines.get(host.id.as_str()) else {
            continue;
        };
        host.address = zone.addresses(&format!("{}.{MEMBER}", host.id)).next();
        host.addresses.clone_from(&machine.own_addresses);
        host.addresses.extend(machine.address.parse::<IpAddr>());
        let own = copies.iter().filter(|copy| copy.machine.id == machine.id);
        if machine.network_address().is_some() && machine.network_problem().is_none() {
            host.closed = private_ports[&machine.id].all_declared();
        }
        for endpoint in own.flat_map(|copy| copy.endpoints()) {
            if let Some(ip) = endpoint.address.parse().ok().or(host.address) {
                host.units.insert((ip, endpoint.port).into(), endpoint.unit);
            }
        }
    }
}

/// The connections of the host with this index: to itself, and to the hosts that follow it.
pub fn attempts(hosts: &[Host], index: usize) -> Attempts {
    let mut attempts = Attempts::default();
    let ring = hosts.iter().cycle().skip(index).take(hosts.len());
    for (distance, host) in (0..=MAX_PEERS).zip(ring) {
        let endpoints = host.units.keys().copied();
        if distance == 0 {
            attempts.ports.extend(endpoints.clone().map(on_loopback));
        } else {
            attempts.members.push(host.id.clone());
            attempts.echoes.extend(host.echo());
        }
        if distance <= MAX_PEERS_WITH_UNITS {
            attempts
                .ports
                .extend(endpoints.flat_map(|endpoint| host.public(endpoint).chain([endpoint])));
        }
    }
    attempts
}

/// Checks that machines could reach each other at their addresses in a network.
///
/// # Errors
/// A machine has no address there, or the same as another one, as on a bridge for containers.
pub fn ensure_shared<'a>(
    machines: impl IntoIterator<Item = &'a Machine>,
    network: IpNetwork,
) -> Result<(), String> {
    let mut owners = BTreeMap::new();
    for machine in machines {
        let name = &machine.hostname;
        let Some(ip) = machine.address_in(network) else {
            let own = Vec::from_iter(machine.own_addresses.iter().map(IpAddr::to_string));
            return Err(format!(
                "{name} has no address in {network}, only {}",
                own.join(", ")
            ));
        };
        if let Some(other) = owners.insert(ip, name) {
            return Err(format!(
                "{other} and {name} both have {ip}; name the network that connects them"
            ));
        }
    }
    Ok(())
}
