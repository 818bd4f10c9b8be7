//! In which form the machine has the address of a unit, and which changes lead there.
//!
//! The unit's address must never take the place of the machine's own. Take a machine with
//! 10.0.0.7/24 and a unit with `Address=10.0.0.50/24`. The interface gets 10.0.0.50/32, and the
//! machine's own route reaches the neighbours. With its /24, the unit's address could do harm:
//!
//! - If it were added first, it would be the kernel's *primary* address of the network. Deleting
//!   it would also delete the *secondary* address 10.0.0.7.
//! - On a machine with 10.0.0.7/16, it would be the source of all connections to the /24.
//!
//! An IPv6 address gets `noprefixroute` instead, or the route of its network would expire with it.
//!
//! A connection whose route suggests no source gets the first address of the interface. So a unit's
//! IPv4 address is listed after the machine's own, and an IPv6 address is marked as deprecated.

use std::net::IpAddr;

use model::address::{IpNetwork, UnitAddress};

use crate::interfaces::{Interface, Interfaces};
use crate::netlink::{Change, InterfaceAddress, Placement};

impl Placement {
    pub(crate) fn new(address: &UnitAddress, interface: &Interface) -> Placement {
        let network = address.network;
        let mut own = interface.own_addresses();
        let is_reached = network.is_host() || own.any(|it| it.network.overlaps(&network));
        Placement {
            ip: network.ip,
            interface: interface.index,
            route: (!is_reached).then_some(IpNetwork {
                ip: network.first_address(),
                ..network
            }),
        }
    }
}

/// Returns the changes after which the machine has an address as `target` says, or not at all.
/// `must_renew`: the lifetime is to be set even if the address is in its place.
pub(crate) fn changes(
    ip: IpAddr,
    target: Option<Placement>,
    must_renew: bool,
    interfaces: &Interfaces,
) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut is_in_place = false;
    for interface in &interfaces.0 {
        let is_target = target.is_some_and(|target| target.interface == interface.index);
        let present = interfaces.of_unit(ip);
        for address in present.filter(|it| it.interface == interface.index) {
            if is_target && !precedes_own(address, interface) {
                is_in_place = true;
            } else {
                changes.push(Change::Delete(*address));
            }
        }
    }
    let put = target.filter(|_| must_renew || !is_in_place);
    changes.extend(put.map(Change::Put));
    changes
}

/// Whether an IPv4 address comes before the machine's first own address on the interface, and so
/// could become the source of connections.
fn precedes_own(address: &InterfaceAddress, interface: &Interface) -> bool {
    let is_primary =
        |it: &InterfaceAddress| it.is_own() && it.network.ip.is_ipv4() && !it.is_secondary;
    let position = interface.addresses.iter().position(|it| it == address);
    let first_own = interface.addresses.iter().position(is_primary);
    address.network.ip.is_ipv4() && position < first_own
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The changes for a value of `Address=` on a machine with these interfaces.
    fn plan(address: &str, interfaces: &[&str]) -> String {
        let address: UnitAddress = address.parse().unwrap();
        let interfaces = Interfaces::example(interfaces);
        let interface = interfaces.select(&address).ok();
        let target = interface.map(|interface| Placement::new(&address, interface));
        let describe = |change| match change {
            Change::Put(Placement {
                interface, route, ..
            }) => match route {
                Some(route) => format!("put on eth{interface} with route {route}"),
                None => format!("put on eth{interface}"),
            },
            Change::Delete(address) => format!("delete {}", address.network),
        };
        let changes = changes(address.ip(), target, false, &interfaces);
        changes
            .into_iter()
            .map(describe)
            .collect::<Vec<_>>()
            .join("; ")
    }

    #[test]
    fn address_comes_after_the_machines_own_and_leaves_with_it() {
        let plan = |interfaces: &[&str]| plan("10.0.0.50/24", interfaces);
        assert_eq!(plan(&["10.0.0.7/16"]), "put on eth0");
        assert_eq!(plan(&["10.0.0.7/16, 10.0.0.50/32 unit, 10.1.0.7/24"]), "");
        assert_eq!(plan(&[""]), "");
        assert_eq!(plan(&["10.0.0.50/32 unit"]), "delete 10.0.0.50/32");
        assert_eq!(
            plan(&["10.0.0.50/32 unit, 10.0.0.7/24"]),
            "delete 10.0.0.50/32; put on eth0"
        );
        assert_eq!(
            plan(&["10.0.0.50/32 unit", "10.0.0.7/24"]),
            "delete 10.0.0.50/32; put on eth1"
        );
    }

    #[test]
    fn network_gets_a_route_only_if_the_machine_has_no_address_in_it() {
        let plan = |own: &str| plan("10.0.0.50/24 eth0", &[own]);
        assert_eq!(plan("10.1.0.7/24"), "put on eth0 with route 10.0.0.0/24");
        assert_eq!(
            plan("10.0.0.51/24 unit"),
            "put on eth0 with route 10.0.0.0/24"
        );
        assert_eq!(plan("10.0.1.7/16"), "put on eth0");
        assert_eq!(plan("10.0.0.7/32"), "put on eth0");
    }
}
