//! The network interfaces of this machine, with its own addresses and those of units.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use model::Refusal;
use model::address::{IpNetwork, Networks, UnitAddress};
use nix::ifaddrs::getifaddrs;
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use nix::sys::socket::LinkAddr;

use crate::AddressFiles;
use crate::mac::Mac;
use crate::netlink::{self, InterfaceAddress};

/// The hardware type of Ethernet and everything that behaves like it, see arp(7).
const ETHERNET: u16 = 1;

/// The network interfaces of this machine at one moment.
#[derive(Debug, Clone, Default)]
pub struct Interfaces(pub(crate) Vec<Interface>);

#[derive(Debug, Clone)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) index: u32,
    pub(crate) state: LinkState,
    /// None for a tunnel.
    pub(crate) link: Option<LinkAddr>,
    /// In the kernel's order, which decides the source address of new connections.
    pub(crate) addresses: Vec<InterfaceAddress>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkState {
    /// Up, with a carrier.
    Connected,
    Disconnected,
    /// The loopback interface, or part of a bridge or bond. It gets no addresses of units.
    Internal,
}

impl Interface {
    /// The MAC address; none if the interface has no neighbours that would ask for it.
    pub(crate) fn mac(&self) -> Option<Mac> {
        let link = self.link?;
        link.addr()
            .filter(|_| link.hatype() == ETHERNET && link.halen() == 6)
    }

    /// The machine's own addresses on this interface, without link-local ones.
    pub(crate) fn own_addresses(&self) -> impl Iterator<Item = &InterfaceAddress> {
        self.addresses.iter().filter(|address| address.is_own())
    }
}

impl Interfaces {
    /// Asks the kernel. `files` tell which addresses belong to units.
    ///
    /// # Errors
    /// The kernel does not answer.
    pub fn read(files: &AddressFiles) -> io::Result<Interfaces> {
        // Read the reports both before and after asking the kernel. A service sets `added` before
        // it adds its address and clears it after the removal, so one of the two readings covers an
        // address that comes or goes just now.
        let mut of_units = files.added();
        let mut addresses = netlink::addresses()?;
        of_units.extend(files.added());
        for address in &mut addresses {
            address.of_unit = !address.is_permanent && of_units.contains(&address.network.ip);
        }
        // `getifaddrs` lists each link and each IP address. Use only the links, because an address
        // may have a label such as eth0:1 in place of the interface's name.
        let links = getifaddrs()?.filter_map(|entry| {
            let link = match entry.address {
                Some(address) => Some(*address.as_link_addr()?),
                None => None,
            };
            let index = match link {
                Some(link) => u32::try_from(link.ifindex()).ok()?,
                None => if_nametoindex(entry.interface_name.as_str()).ok()?,
            };
            let of_link = addresses.iter().filter(|it| it.interface == index);
            Some(Interface {
                state: link_state(&entry.interface_name, entry.flags),
                name: entry.interface_name,
                index,
                link,
                addresses: of_link.copied().collect(),
            })
        });
        Ok(Interfaces(links.collect()))
    }

    /// Whether an address is the machine's own, and not that of a unit.
    pub fn is_own(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || self.without_units().any(|own| own == ip)
    }

    /// All addresses that belong to no unit.
    pub fn without_units(&self) -> impl Iterator<Item = IpAddr> {
        let own = self.addresses().filter(|address| !address.of_unit);
        own.map(|address| address.network.ip)
    }

    /// The machine's own addresses, without temporary ones. The address in the cluster's WireGuard
    /// network is left out too, because the members of the store must reach each other without that
    /// network.
    pub fn own_addresses(&self) -> BTreeSet<IpAddr> {
        let external = self.0.iter().filter(|it| it.state != LinkState::Internal);
        let external = external.filter(|it| it.name != model::network::INTERFACE);
        let addresses = external.flat_map(Interface::own_addresses);
        // for IPv6, the kernel's flag "secondary" marks a temporary address
        let lasting = addresses.filter(|it| it.network.ip.is_ipv4() || !it.is_secondary);
        lasting.map(|address| address.network.ip).collect()
    }

    /// The machine's own addresses on an interface, the primary ones first.
    pub fn own_addresses_on(&self, name: &str) -> impl Iterator<Item = IpAddr> {
        let named = self.0.iter().filter(move |it| it.name == name);
        named
            .flat_map(Interface::own_addresses)
            .map(|it| it.network.ip)
    }

    /// The machine's own networks on the interfaces that have a carrier.
    pub fn connected_networks(&self) -> Networks {
        self.networks(LinkState::Connected)
    }

    /// The machine's own networks on the interfaces that are down or have no carrier.
    pub fn disconnected_networks(&self) -> Networks {
        self.networks(LinkState::Disconnected)
    }

    /// The names of the connected interfaces that have no neighbors. The cluster's network routes
    /// addresses by itself, and is left out.
    pub fn tunnels(&self) -> BTreeSet<String> {
        let connected = self.0.iter().filter(|it| it.state == LinkState::Connected);
        connected
            .filter(|it| it.mac().is_none() && it.name != model::network::INTERFACE)
            .map(|it| it.name.clone())
            .collect()
    }

    /// Whether no connected interface has an address of the machine itself, or `source` is on a
    /// disconnected interface.
    pub fn is_cut_off(&self, source: Option<IpAddr>) -> bool {
        let own_in = |state| {
            let interfaces = self.0.iter().filter(move |it| it.state == state);
            interfaces.flat_map(Interface::own_addresses)
        };
        own_in(LinkState::Connected).next().is_none()
            || own_in(LinkState::Disconnected).any(|it| Some(it.network.ip) == source)
    }

    /// Returns the interface that gets the address of a unit. The scheduler decides by the same rule.
    pub(crate) fn select(&self, address: &UnitAddress) -> Result<&Interface, Refusal> {
        let connected = self.connected_networks();
        let name = address.interface_in(&connected, &self.disconnected_networks())?;
        let interface = self.0.iter().find(|interface| interface.name == name);
        interface.ok_or_else(|| Refusal::NoInterface(address.clone()))
    }

    /// Where the machine has the address of a unit.
    pub(crate) fn of_unit(&self, ip: IpAddr) -> impl Iterator<Item = &InterfaceAddress> {
        self.addresses()
            .filter(move |it| it.of_unit && it.network.ip == ip)
    }

    pub(crate) fn macs(&self) -> Vec<Mac> {
        self.0.iter().filter_map(Interface::mac).collect()
    }

    fn addresses(&self) -> impl Iterator<Item = &InterfaceAddress> {
        self.0.iter().flat_map(|interface| &interface.addresses)
    }

    fn networks(&self, state: LinkState) -> Networks {
        let of_interface = |interface: &Interface| {
            let networks = interface.own_addresses().map(|address| IpNetwork {
                ip: address.network.first_address(),
                ..address.network
            });
            let networks: BTreeSet<IpNetwork> = networks.filter(|it| !it.is_host()).collect();
            (interface.name.clone(), networks.into_iter().collect())
        };
        let interfaces = self.0.iter().filter(|interface| interface.state == state);
        interfaces.map(of_interface).collect()
    }
}

fn link_state(name: &str, flags: InterfaceFlags) -> LinkState {
    let master = Path::new("/sys/class/net").join(name).join("master");
    // IFF_RUNNING follows the carrier up to a second late
    let has_carrier = flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_LOWER_UP)
        && !flags.contains(InterfaceFlags::IFF_DORMANT);
    if flags.contains(InterfaceFlags::IFF_LOOPBACK) || master.exists() {
        LinkState::Internal
    } else if has_carrier {
        LinkState::Connected
    } else {
        LinkState::Disconnected
    }
}

#[cfg(test)]
impl Interfaces {
    /// Builds connected interfaces `eth0`, `eth1`, ... from lists such as `10.0.0.7/24, 10.0.0.50/32 unit`.
    #[allow(clippy::unwrap_used)]
    pub(crate) fn example(interfaces: &[&str]) -> Interfaces {
        let interface = |(index, list): (u32, &&str)| {
            let address = |text: &str| InterfaceAddress {
                network: text.split(' ').next().unwrap().parse().unwrap(),
                interface: index,
                of_unit: text.contains("unit"),
                is_permanent: !text.contains("unit"),
                is_secondary: text.contains("secondary"),
            };
            Interface {
                name: format!("eth{index}"),
                index,
                state: LinkState::Connected,
                link: None,
                addresses: list.split_terminator(", ").map(address).collect(),
            }
        };
        Interfaces((0..).zip(interfaces).map(interface).collect())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn address_of_a_unit_is_neither_the_machines_own_nor_one_of_its_networks() {
        let interfaces = Interfaces::example(&[
            "10.0.0.50/24 unit, 10.0.0.7/24 secondary, fe80::1/64",
            "10.1.0.50/24 unit",
        ]);
        let own: IpAddr = "10.0.0.7".parse().unwrap();
        assert!(interfaces.is_own(own) && !interfaces.is_own("10.0.0.50".parse().unwrap()));
        assert_eq!(interfaces.own_addresses(), [own].into());
        assert_eq!(interfaces.own_addresses_on("eth0").next(), Some(own));
        assert_eq!(interfaces.connected_networks()["eth1"], []);
    }
}
