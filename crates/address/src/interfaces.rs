//! The network interfaces of this machine.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use fleet::address::{IpNetwork, Networks, UnitAddress};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, SockaddrStorage};

/// The hardware type of Ethernet and everything that behaves like it, see arp(7).
const ETHERNET: u16 = 1;

/// An interface that gets an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Interface {
    /// Its number and its MAC address.
    pub(crate) link: LinkAddr,
}

impl Interface {
    pub(crate) fn index(&self) -> u32 {
        u32::try_from(self.link.ifindex()).unwrap_or(0)
    }

    /// The MAC address; none if the interface has no neighbours that would ask for it.
    pub(crate) fn mac(&self) -> Option<[u8; 6]> {
        self.link
            .addr()
            .filter(|_| self.link.hatype() == ETHERNET && self.link.halen() == 6)
    }
}

/// Returns the networks of this machine. Loopback and link-local networks are left out, and so are
/// interfaces that are down or part of a bridge or bond.
pub fn networks() -> Networks {
    let mut networks = Networks::new();
    for entry in usable_entries() {
        let of_interface = networks.entry(entry.interface_name.clone()).or_default();
        // the addresses of units come and go, but their networks stay
        let network = network(&entry).map(|network| IpNetwork {
            ip: network.first_address(),
            ..network
        });
        let has_neighbours =
            |network: &IpNetwork| network.first_address() != network.last_address();
        of_interface.extend(network.filter(|it| has_neighbours(it) && !is_link_local(it.ip)));
    }
    for of_interface in networks.values_mut() {
        of_interface.sort();
        of_interface.dedup();
    }
    networks
}

/// Whether this machine has an address.
pub(crate) fn have(ip: IpAddr) -> bool {
    let entries = getifaddrs().into_iter().flatten();
    entries
        .filter_map(|entry| ip_of(entry.address.as_ref()?))
        .any(|address| address == ip)
}

/// Returns the interface that gets an address.
///
/// # Errors
/// The machine has none; the message says so.
pub(crate) fn select(address: &UnitAddress) -> io::Result<Interface> {
    // the address itself may be left from before
    let mut networks = networks_without(address.ip());
    networks.retain(|_, networks| address.interface.is_some() || !networks.is_empty());
    let name = address
        .interface_in(&networks)
        .ok_or_else(|| match &address.interface {
            Some(interface) => {
                io::Error::other(format!("this machine has no interface {interface}"))
            }
            None => io::Error::other(format!(
                "this machine has no interface in {}",
                address.network
            )),
        })?;
    check_prefix(address, networks.get(name).map_or(&[], Vec::as_slice))?;
    let mut entries = usable_entries();
    let link = entries.find_map(|entry| {
        let link = entry.address.as_ref()?.as_link_addr().copied()?;
        (entry.interface_name == name).then_some(link)
    });
    let link = link.ok_or_else(|| io::Error::other(format!("{name} has no link-layer address")))?;
    Ok(Interface { link })
}

/// The kernel routes the whole network of an address to its interface. With too short a prefix, the
/// machine would no longer reach the networks behind its router.
fn check_prefix(address: &UnitAddress, of_interface: &[IpNetwork]) -> io::Result<()> {
    let (ip, network) = (address.ip(), address.network);
    let prefixes = of_interface
        .iter()
        .filter(|it| it.contains(ip))
        .map(|it| it.prefix);
    match prefixes.min() {
        Some(prefix) if network.prefix < prefix => Err(io::Error::other(format!(
            "{network} is larger than the network of this machine; use Address={ip}/{prefix}"
        ))),
        _ => Ok(()),
    }
}

fn networks_without(ip: IpAddr) -> Networks {
    let mut networks = Networks::new();
    for entry in usable_entries() {
        let of_interface = networks.entry(entry.interface_name.clone()).or_default();
        of_interface.extend(network(&entry).filter(|network| network.ip != ip));
    }
    networks
}

fn usable_entries() -> impl Iterator<Item = InterfaceAddress> {
    let entries = getifaddrs().into_iter().flatten();
    entries.filter(|entry| {
        let directory = Path::new("/sys/class/net").join(&entry.interface_name);
        entry.flags.contains(InterfaceFlags::IFF_UP)
            && !entry.flags.contains(InterfaceFlags::IFF_LOOPBACK)
            && !directory.join("master").exists()
    })
}

fn network(entry: &InterfaceAddress) -> Option<IpNetwork> {
    let ip = ip_of(entry.address.as_ref()?)?;
    let prefix = match ip_of(entry.netmask.as_ref()?)? {
        IpAddr::V4(mask) => mask.to_bits().leading_ones(),
        IpAddr::V6(mask) => mask.to_bits().leading_ones(),
    };
    let prefix = u8::try_from(prefix).ok()?;
    Some(IpNetwork { ip, prefix })
}

fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| address.ip().into());
    v4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::check_prefix;

    #[test]
    fn an_address_does_not_enlarge_the_network_of_its_interface() {
        let check =
            |text: &str| check_prefix(&text.parse().unwrap(), &["10.9.0.1/16".parse().unwrap()]);
        for text in ["10.9.0.5/16", "10.9.0.5/32", "172.16.0.5/12 eth0"] {
            assert!(check(text).is_ok(), "{text}");
        }
        let error = check("10.9.0.5/8").unwrap_err().to_string();
        assert!(error.ends_with("use Address=10.9.0.5/16"), "{error}");
    }
}
