//! All names of a cluster, with their addresses and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::labels::{UnitNaming, label, machine_names};
use super::{MEMBER, further};
use crate::endpoints::UnitCopy;
use crate::{Cluster, Machine};

/// All names of a cluster. Names are in lower case, and without the domain.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Zone {
    pub(super) nodes: BTreeMap<String, Node>,
}

/// A service, an instance or a machine. It exists even while it has no address.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Node {
    addresses: BTreeSet<IpAddr>,
    targets: BTreeSet<Target>,
}

/// A port of a unit, as an SRV record has it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Target {
    /// A name of the zone that has the address.
    pub host: String,
    /// The number of the port.
    pub port: u16,
    /// The name of the port as a label; may be empty.
    pub port_name: String,
}

/// What a name has.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Records<'a> {
    /// For A and AAAA records.
    pub addresses: Vec<IpAddr>,
    /// For SRV records.
    pub targets: Vec<&'a Target>,
}

impl Zone {
    /// Returns the names of a cluster.
    ///
    /// A copy of db@1.service can appear under three kinds of names: `db` and `1.db` while it takes
    /// requests, `any.db` and `any.1.db` while it is up, and the *further* names of `NameCheck=`
    /// while it passes their checks. If a further name is `db` itself, only its check decides about
    /// `db`.
    pub fn of(cluster: &Cluster) -> Zone {
        Zone::of_machines(cluster).with_units(cluster)
    }

    /// Returns the names of the machines alone.
    pub(super) fn of_machines(cluster: &Cluster) -> Zone {
        let mut zone = Zone::default();
        zone.ensure_node(MEMBER);
        for machine in cluster.machines.values() {
            zone.add_machine(cluster, machine);
        }
        zone
    }

    /// Adds the names of units to those of the machines, from which they take their addresses.
    pub(super) fn with_units(self, cluster: &Cluster) -> Zone {
        let (naming, mut zone) = (UnitNaming::of(cluster), self);
        for name in naming.names() {
            zone.ensure_node(name);
        }
        for name in naming.names().filter_map(|name| naming.any(name)) {
            zone.ensure_node(&name);
        }
        let copies = cluster.copies();
        let further_names = further::declared(&copies);
        for copy in &copies {
            zone.add_further_names(copy);
            let Ok(service) = naming.service(copy.unit) else {
                continue;
            };
            let instance = naming.instance(copy.unit).and_then(Result::ok);
            let takes_requests = copy.availability.is_listed();
            if takes_requests {
                if !further_names.contains(&service) {
                    zone.add(copy, &service, instance.as_deref());
                } else if let Some(instance) = instance.as_deref() {
                    // a check decides about `db`, so only `1.db` is left
                    zone.add(copy, instance, Some(instance));
                }
            }
            if copy.state.occupies_machine()
                && let Some(any_service) = naming.any(&service)
            {
                let any_instance = instance.and_then(|instance| naming.any(&instance));
                zone.add(copy, &any_service, any_instance.as_deref());
            }
        }
        zone
    }

    /// Adds a machine's addresses to its own names and, unless it is leaving, to the name `member`.
    fn add_machine(&mut self, cluster: &Cluster, machine: &Machine) {
        let addresses = machine_addresses(cluster, machine);
        let common_name = (!machine.leaving).then(|| MEMBER.to_owned());
        for name in machine_names(machine).chain(common_name) {
            self.ensure_node(&name).addresses.extend(&addresses);
        }
    }

    /// Creates each name of a copy's `NameCheck=`, and adds the copy if it passes that check.
    fn add_further_names(&mut self, copy: &UnitCopy<'_>) {
        for (name, has_passed) in copy.further_names() {
            self.ensure_node(&name);
            if has_passed {
                self.add(copy, &name, None);
            }
        }
    }

    /// Returns the records of a name; none if the name does not exist. The empty name stands for
    /// the domain itself, which exists and has no records.
    pub fn records(&self, name: &str) -> Option<Records<'_>> {
        let (selector, name) = split_selector(name);
        if name.is_empty() && selector == Selector::All {
            return Some(Records::default());
        }
        let node = self.nodes.get(name);
        // `default--web` is another name of `web`
        let node = node.or_else(|| self.nodes.get(&super::cluster_name(None, name)))?;
        let mut records = Records::default();
        match selector {
            Selector::All => {
                records.addresses.extend(&node.addresses);
                records.targets.extend(&node.targets);
            }
            Selector::Port(name) => {
                let targets = node.targets.iter();
                records
                    .targets
                    .extend(targets.filter(|target| target.port_name == name));
            }
            Selector::Protocol => {}
        }
        // two names of one port are one record
        records
            .targets
            .dedup_by_key(|target| (&target.host, target.port));
        Some(records)
    }

    /// Returns the addresses of a service, an instance or a machine.
    pub fn addresses(&self, name: &str) -> impl Iterator<Item = IpAddr> {
        let node = self.nodes.get(name).into_iter();
        node.flat_map(|node| &node.addresses).copied()
    }

    /// Adds addresses and ports to a name.
    pub fn extend(&mut self, name: &str, addresses: &[IpAddr], targets: &[Target]) {
        let node = self.ensure_node(name);
        node.addresses.extend(addresses);
        node.targets.extend(targets.iter().cloned());
    }

    /// Adds the addresses and ports of a unit on one machine to the names of its service and
    /// instance.
    fn add(&mut self, copy: &UnitCopy<'_>, service: &str, instance: Option<&str>) {
        let requirements = &copy.requirements;
        let machine = machine_names(copy.machine).next().unwrap_or_default();
        let mut addresses =
            Vec::from_iter(requirements.addresses.iter().map(|address| address.ip()));
        // An SRV record names a host and a port. Other copies may have other ports, so the host
        // should resolve to this copy alone: `1.web` or the machine, rather than `web`.
        let host = match instance {
            Some(instance) if !requirements.global => instance,
            _ if addresses.is_empty() => &machine,
            _ => service,
        };
        if addresses.is_empty() {
            addresses.extend(self.addresses(&machine));
        }
        let targets = Vec::from_iter(requirements.ports.iter().map(|port| Target {
            host: host.to_owned(),
            port: port.number,
            port_name: label(&port.name).unwrap_or_default(),
        }));
        for name in instance.into_iter().chain([service]) {
            self.extend(name, &addresses, &targets);
        }
    }

    fn ensure_node(&mut self, name: &str) -> &mut Node {
        self.nodes.entry(name.to_owned()).or_default()
    }
}

/// What the labels with an underscore select from a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Selector {
    All,
    /// `_tcp`. It exists and has no records, for resolvers that ask label by label (RFC 9156).
    Protocol,
    /// `_http._tcp`. `Port=` names no protocol, so `_udp` selects the same ports.
    Port(String),
}

/// Splits `_http._tcp.web` into the selector and `web`.
pub(super) fn split_selector(name: &str) -> (Selector, &str) {
    let after_protocol = |name| {
        ["_tcp.", "_udp."]
            .iter()
            .find_map(|protocol| str::strip_prefix(name, protocol))
    };
    if let Some(rest) = after_protocol(name) {
        return (Selector::Protocol, rest);
    }
    let with_port = name.strip_prefix('_').and_then(|name| {
        let (port, rest) = name.split_once('.')?;
        Some((Selector::Port(label(port)?), after_protocol(rest)?))
    });
    with_port.unwrap_or((Selector::All, name))
}

/// Returns the addresses for a machine's DNS names: its address in the cluster's network, or else
/// its `public_ip`. If that is not an IP address, returns those of its interfaces, apart from
/// addresses that other machines have too, such as that of a bridge for containers.
pub fn machine_addresses(cluster: &Cluster, machine: &Machine) -> Vec<IpAddr> {
    if let Some(address) = machine.network_address().or(machine.address.parse().ok()) {
        return vec![address];
    }
    let others = || {
        cluster
            .machines
            .values()
            .filter(|other| other.id != machine.id)
    };
    let own = machine.own_addresses.iter().copied();
    own.filter(|ip| !others().any(|other| other.own_addresses.contains(ip)))
        .collect()
}
