//! The cluster's network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::address::IpNetwork;
use model::network::{INTERFACE, Network};
use serde::{Deserialize, Serialize};

/// Enables the network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NetworkRequest {
    /// The address range of the network. By default the present range, or 10.213.0.0/16 for a new
    /// network.
    pub range: Option<IpNetwork>,
    /// Whether to block outside access to all ports of units except the public ports, including
    /// ports that no unit declares. The network then stays closed until it is disabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub closed: bool,
}

/// The network, and the machines that are online.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkStatus {
    /// The settings of the private network, if the cluster has one.
    pub network: Option<Network>,
    /// The machines that are online, ordered by ID.
    pub machines: Vec<NetworkMachine>,
    /// The private ports that units declare, by unit. An active network blocks outside access to
    /// them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub private_ports: BTreeMap<String, BTreeSet<u16>>,
    /// The ports on which units listen without declaring them, by unit. Outside access to them is
    /// blocked only if the network is `closed`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub undeclared_ports: BTreeMap<String, BTreeSet<u16>>,
}

/// A machine in the network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkMachine {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Its address in the network.
    pub address: Option<IpAddr>,
    /// Its UDP port.
    pub port: u16,
    /// Whether other machines can connect to it only through the network.
    pub behind_nat: bool,
    /// Whether it has not finished the latest change of the network.
    pub changing: bool,
    /// Why the network does not work on it; empty if it does.
    pub problem: String,
    /// The IDs of the machines that are online, and do not answer it through the network.
    pub unreachable: Vec<String>,
}

impl NetworkStatus {
    /// Names the machine without which all others would be cut off, whatever their votes.
    pub fn describe_only_relay(&self, name: impl Fn(&str) -> String) -> Option<String> {
        match Vec::from_iter(self.machines.iter().filter(|machine| !machine.behind_nat))[..] {
            [relay] if self.machines.len() > 1 => Some(format!(
                "{} is the only machine that is not behind NAT, so the cluster does not survive its failure. \
                 Add another one with open ports.",
                name(&relay.machine_id)
            )),
            _ => None,
        }
    }

    /// Describes the broken machines, and the broken paths between the others. With `only`, those that
    /// concern one of these machines.
    pub fn problems(&self, only: Option<&[&str]>, name: impl Fn(&str) -> String) -> Vec<String> {
        let is_asked = |machine: &NetworkMachine| {
            only.is_none_or(|ids| ids.contains(&machine.machine_id.as_str()))
        };
        let (sound, broken): (Vec<_>, Vec<_>) = self
            .machines
            .iter()
            .partition(|machine| machine.problem.is_empty());
        let mut problems = Vec::from_iter(
            broken
                .into_iter()
                .filter(|machine| is_asked(machine))
                .map(|machine| {
                    format!(
                        "The network does not work on {}: {}.",
                        name(&machine.machine_id),
                        machine.problem
                    )
                }),
        );
        for (index, a) in sound.iter().enumerate() {
            for b in &sound[index + 1..] {
                let is_broken =
                    a.unreachable.contains(&b.machine_id) || b.unreachable.contains(&a.machine_id);
                if is_broken && (is_asked(a) || is_asked(b)) {
                    let (from, to) = (name(&a.machine_id), name(&b.machine_id));
                    problems.push(format!(
                        "{from} and {to} do not reach each other through the network. {}.",
                        needs(a, b)
                    ));
                }
            }
        }
        problems
    }
}

/// Says what two machines need in order to reach each other.
fn needs(a: &NetworkMachine, b: &NetworkMachine) -> String {
    if a.behind_nat && b.behind_nat {
        format!("Both are behind NAT, so the other machines must allow forwarding on {INTERFACE}")
    } else if a.port == b.port {
        format!("They need UDP port {}, and ICMP on {INTERFACE}", a.port)
    } else {
        format!(
            "They need the UDP ports {} and {}, and ICMP on {INTERFACE}",
            a.port, b.port
        )
    }
}
