//! What one machine knows of the network.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use model::MachineId;
use model::address::IpNetwork;
use model::network::{Network, Peer};
use serde::{Deserialize, Serialize};

/// Wider routes stand for the default route, such as the two halves that a VPN adds.
const WIDEST_ROUTE: u8 = 8;

/// The network and its members, from the point of view of one of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mesh {
    /// The record of the network.
    pub network: Network,
    /// When an administrator has last changed it, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<u64>,
    /// This machine.
    pub own: Peer,
    /// The number of its cluster port, which WireGuard uses for UDP.
    pub port: u16,
    /// The other members.
    pub others: BTreeMap<MachineId, Remote>,
    /// The members that have no key yet.
    pub awaited: Vec<MachineId>,
}

/// Another member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remote {
    /// Its key and its address in the network.
    pub peer: Peer,
    /// Its address outside of the network; none behind NAT, or if its name does not resolve.
    pub endpoint: Option<SocketAddr>,
    /// Whether `cluster prefer` has chosen that address, so that the tunnel must not roam.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
}

/// The machine that has claimed each address of a unit.
pub type Holders = BTreeMap<IpAddr, MachineId>;

impl Mesh {
    /// Whether the `recorded` network differs from this one although no administrator has `changed` it
    /// since. The record was then deleted, or comes from a backup.
    pub fn is_newer_than(&self, recorded: Option<Network>, changed: Option<u64>) -> bool {
        self.network.active && recorded != Some(self.network) && changed <= self.changed
    }

    /// Whether the network's address range would hide a route of the machine, or be hidden by it.
    /// Once the machine `has_used` the range, a wider route that appears does no harm. For the
    /// range 10.5.0.0/16, a route to 10.5.1.0/24 always collides, and one to 10.0.0.0/8 only before
    /// that.
    pub fn collides_with(&self, route: &IpNetwork, has_used: bool) -> bool {
        let range = &self.network.range;
        let shortest_colliding_prefix = if has_used { range.prefix } else { WIDEST_ROUTE };
        route.prefix >= shortest_colliding_prefix && route.overlaps(range)
    }

    /// Whether machines behind NAT may send their packets for each other through this one.
    pub fn may_relay(&self) -> bool {
        let hidden = self.others.values().filter(|it| it.peer.behind_nat);
        !self.own.behind_nat && hidden.count() > 1
    }
}
