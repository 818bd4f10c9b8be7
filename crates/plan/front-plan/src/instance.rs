//! Where a unit serves a domain.

use std::net::{IpAddr, SocketAddr};

use model::content::Digest;
use model::endpoints::Availability;
use model::names::{Target, machine_addresses};
use model::{Cluster, Machine, MachineId, Requirements};
use serde::{Deserialize, Serialize};
use unitfile::Hash;

/// A port at which a unit serves a domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The [name](model::domain::Domain::dns_name) of the domain.
    pub(crate) domain: String,
    /// The machine that runs the unit.
    pub machine: MachineId,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) port: u16,
    /// Whether other instances are preferred to it.
    #[serde(rename = "stops_soon")]
    pub(crate) is_reserve: bool,
    /// The version of the unit. Only the records tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<Hash>,
}

impl Instance {
    /// Returns an instance for each domain of a unit on a machine; none if the unit is down.
    pub fn of(
        cluster: &Cluster,
        machine: &Machine,
        unit: &Requirements,
        availability: Availability,
    ) -> Vec<Instance> {
        let ports = unit
            .site_ports()
            .filter(|_| availability != Availability::Down);
        let instances = ports.flat_map(|port| {
            unit.domains.iter().map(move |domain| Instance {
                domain: domain.dns_name(),
                machine: machine.id.clone(),
                addresses: match &unit.addresses[..] {
                    [] => machine_addresses(cluster, machine),
                    own => own.iter().map(|address| address.ip()).collect(),
                },
                port,
                is_reserve: availability != Availability::Ready,
                version: None,
            })
        });
        instances.collect()
    }

    pub(crate) fn endpoints(&self) -> impl Iterator<Item = SocketAddr> {
        self.addresses
            .iter()
            .map(|ip| SocketAddr::new(*ip, self.port))
    }

    /// Returns the target of the instance's SRV record. The name is the same on all fronts, because
    /// the cookie of a sticky session is its hash.
    pub(crate) fn target(&self) -> Target {
        let machine = Digest::of(self.machine.as_str().as_bytes()).to_string();
        Target {
            host: format!("{machine:.16}-{}.{}", self.port, self.domain),
            port: self.port,
            port_name: String::new(),
        }
    }
}
