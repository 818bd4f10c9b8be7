//! The addresses that the kernel reports, and the changes that it takes.

use std::net::IpAddr;

use model::address::IpNetwork;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InterfaceAddress {
    pub(crate) network: IpNetwork,
    /// The index of the interface.
    pub(crate) interface: u32,
    /// Whether a unit has brought the address to this machine.
    pub(crate) of_unit: bool,
    /// Whether it has no lifetime. That of a unit always has one.
    pub(crate) is_permanent: bool,
    /// In IPv4, an address after the first one of its network; in IPv6, a temporary one.
    pub(crate) is_secondary: bool,
}

impl InterfaceAddress {
    pub(crate) fn is_own(&self) -> bool {
        let is_link_local = match self.network.ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        !self.of_unit && !is_link_local
    }
}

/// Where the machine is to have an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) ip: IpAddr,
    /// The index of the interface.
    pub(crate) interface: u32,
    /// The network that needs a route, because the machine has no address of its own in it.
    pub(crate) route: Option<IpNetwork>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds the address, or renews its lifetime.
    Put(Placement),
    Delete(InterfaceAddress),
}
