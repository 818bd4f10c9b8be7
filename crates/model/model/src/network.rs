//! The cluster's network: WireGuard gives each machine one private address.
//!
//! A new network is on trial: the machines connect, and nothing uses their tunnels. It becomes
//! active when all machines reach each other. Then names lead to its addresses, and the private
//! ports that units declare are closed to the outside. A *closed* network also closes the ports
//! that they have not declared.

mod ports;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use crate::MachineId;
use crate::address::IpNetwork;
use crate::encoding::is_default;

pub use ports::{MachinePorts, UnitPorts};

/// The interface of the network on each machine.
pub const INTERFACE: &str = "fleet0";

/// The range of a network for which none is chosen.
pub const DEFAULT_RANGE: IpNetwork = IpNetwork {
    ip: IpAddr::V4(Ipv4Addr::new(10, 213, 0, 0)),
    prefix: 16,
};

/// The default port of SSH, which never closes.
pub const SSH_PORT: u16 = 22;

/// The record `network`, which exists while the cluster has a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Network {
    /// The addresses of the machines and of `Address=`.
    pub range: IpNetwork,
    /// Whether the trial is over.
    pub active: bool,
    /// Whether it closes all ports of units, and not only the declared ones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub closed: bool,
}

/// A member as a WireGuard peer. It is a part of the member's record, and is removed with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// Its address in the network.
    pub address: IpAddr,
    /// Its public key, as wg(8) prints it.
    pub key: String,
    /// Whether other machines can connect to it only through the network.
    #[serde(default, skip_serializing_if = "is_default")]
    pub behind_nat: bool,
}

/// What a machine registers about its part of the network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkState {
    /// The address for names and endpoints; none during the trial.
    pub address: Option<IpAddr>,
    /// Whether its trial has no result yet.
    pub connecting: bool,
    /// Whether it knows that the network is active and closed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub closed: bool,
    /// Why the network does not work on the machine; empty if it does.
    pub problem: String,
    /// The members that do not answer through the network, including those that are off.
    pub unreachable: BTreeSet<MachineId>,
}

/// Parses the range of a network.
///
/// # Errors
/// The text is no private IPv4 network, or the network is too small.
pub fn parse_range(text: &str) -> Result<IpNetwork, String> {
    let is_private = |ip| match ip {
        // the second range is the shared one of RFC 6598
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(_) => false,
    };
    let range = text.parse().ok().filter(|range: &IpNetwork| {
        range.prefix <= 28
            && range.ip == range.first_address()
            && is_private(range.ip)
            && is_private(range.last_address())
    });
    range.ok_or_else(|| {
        format!("expected a private IPv4 network of 16 or more addresses, such as {DEFAULT_RANGE}")
    })
}

impl Network {
    /// Whether all ports of units are closed by now.
    pub fn is_closed(&self) -> bool {
        self.active && self.closed
    }

    /// Returns the lowest address that a machine can get.
    pub fn free_address(&self, taken: &BTreeSet<IpAddr>) -> Option<IpAddr> {
        let (IpAddr::V4(first), IpAddr::V4(last)) = (self.range.ip, self.range.last_address())
        else {
            return None;
        };
        (first..last)
            .skip(1)
            .map(IpAddr::V4)
            .find(|it| !taken.contains(it))
    }
}
