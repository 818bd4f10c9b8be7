//! Sends and receives announcements on the networks to which this machine is connected directly.
//!
//! Packets go only to all neighbors of an interface, and never to an address that a packet names. They
//! cannot be directed to a third machine.
//!
//! An *announcement* is a signed UDP packet with a member's address. It lets members find each
//! other after their addresses have changed.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::sync::Arc;

use identity::{Fingerprint, Signer};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use tokio::net::UdpSocket;

use super::announcement::{Announcement, PACKET_LENGTH};
use super::{AddressReader, CurrentIdentity};

/// All machines on a link, see RFC 4291.
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// Maximum number of addresses that are announced.
const MAX_ADDRESSES: usize = 16;

/// The UDP socket for announcements. It uses the number of the cluster's TCP port, such as 7443.
/// While WireGuard occupies that UDP port, all members use the next one, 7444.
pub(super) struct LocalNetwork {
    socket: UdpSocket,
    port: u16,
    /// What is added to a member's port to get its UDP port: 1 with WireGuard, otherwise 0.
    offset: u16,
    identity: Arc<CurrentIdentity>,
}

impl LocalNetwork {
    /// Opens the UDP port.
    ///
    /// # Errors
    /// The port is in use.
    pub(super) async fn open(
        identity: Arc<CurrentIdentity>,
        port: u16,
        has_wireguard: bool,
    ) -> io::Result<Self> {
        let offset = u16::from(has_wireguard);
        let number = port.wrapping_add(offset);
        let socket = match UdpSocket::bind((Ipv6Addr::UNSPECIFIED, number)).await {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                // a kernel without IPv6
                UdpSocket::bind((Ipv4Addr::UNSPECIFIED, number)).await?
            }
            socket => socket?,
        };
        socket.set_broadcast(true)?;
        Ok(LocalNetwork {
            socket,
            port,
            offset,
            identity,
        })
    }

    /// Announces each of this machine's own addresses to its neighbors, on these ports. With
    /// `is_searching`, the receivers answer with their own announcements.
    pub(super) async fn announce(
        &self,
        is_searching: bool,
        ports: &BTreeSet<u16>,
        reader: &AddressReader,
    ) {
        let identity = self.identity.get();
        let sender = Fingerprint::of_pem(&identity.certificate);
        let (Ok(sender), Ok(signer)) = (sender, Signer::new(&identity.key)) else {
            return;
        };
        let is_ipv6 = self.socket.local_addr().is_ok_and(|local| local.is_ipv6());
        for (address, neighbors) in links(reader).into_iter().take(MAX_ADDRESSES) {
            let announcement = Announcement {
                address: (address, self.port).into(),
                is_searching,
            };
            let Ok(packet) = announcement.encode(sender, &signer) else {
                return;
            };
            for port in ports.iter().map(|port| port.wrapping_add(self.offset)) {
                let mut target = neighbors;
                target.set_port(port);
                if let (SocketAddr::V4(ipv4), true) = (target, is_ipv6) {
                    target = (ipv4.ip().to_ipv6_mapped(), port).into();
                }
                if let Err(error) = self.socket.send_to(&packet, target).await {
                    tracing::debug!(%address, %error, "announcing this machine's address failed");
                }
            }
        }
    }

    /// Receives the next packet that may be an announcement.
    pub(super) async fn receive(&self) -> io::Result<[u8; PACKET_LENGTH]> {
        // leave room for one more byte, so that a longer packet is not cut to the valid length
        let mut buffer = [0; PACKET_LENGTH + 1];
        loop {
            let length = self.socket.recv(&mut buffer).await?;
            if let Ok(packet) = buffer[..length].try_into() {
                return Ok(packet);
            }
        }
    }
}

/// The first address of this machine at which its neighbors reach it: for machines without a default
/// route for IPv4.
pub fn first_address(reader: &AddressReader) -> Option<IpAddr> {
    links(reader).first().map(|(address, _)| *address)
}

/// This machine's own addresses, and where the neighbors of each receive packets.
fn links(reader: &AddressReader) -> Vec<(IpAddr, SocketAddr)> {
    let (Ok(interfaces), Some(own)) = (getifaddrs(), reader.0()) else {
        return Vec::new();
    };
    let is_connected = |flags: InterfaceFlags| {
        let needed = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_BROADCAST;
        flags.contains(needed) && !flags.contains(InterfaceFlags::IFF_LOOPBACK)
    };
    let connected = interfaces.filter(|interface| is_connected(interface.flags));
    let links = connected.filter_map(|interface| link(&interface));
    links.filter(|(ip, _)| own.contains(ip)).collect()
}

fn link(interface: &InterfaceAddress) -> Option<(IpAddr, SocketAddr)> {
    let address = interface.address?;
    if let Some(ipv4) = address.as_sockaddr_in() {
        let mask = interface.netmask?.as_sockaddr_in()?.ip();
        let broadcast = broadcast_address(ipv4.ip(), mask)?;
        return Some((ipv4.ip().into(), (broadcast, 0).into()));
    }
    let ipv6 = address.as_sockaddr_in6()?.ip();
    // announce only addresses that another machine can connect to without naming an interface
    let is_usable = !(ipv6.is_unicast_link_local() || ipv6.is_multicast() || ipv6.is_loopback());
    let scope = if_nametoindex(interface.interface_name.as_str()).ok()?;
    let all_nodes = SocketAddrV6::new(ALL_NODES, 0, 0, scope);
    is_usable.then(|| (ipv6.into(), all_nodes.into()))
}

/// The address of all machines in a network. A network of one or two addresses has none.
fn broadcast_address(address: Ipv4Addr, mask: Ipv4Addr) -> Option<Ipv4Addr> {
    let host_bits = !mask.to_bits();
    (host_bits > 1).then(|| Ipv4Addr::from_bits(address.to_bits() | host_bits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_of_more_than_two_machines_have_a_broadcast_address() {
        let broadcast = |mask| broadcast_address([10, 1, 2, 3].into(), Ipv4Addr::from(mask));
        assert_eq!(broadcast([255, 255, 0, 0]), Some([10, 1, 255, 255].into()));
        assert_eq!(broadcast([255, 255, 255, 254]), None);
        assert_eq!(broadcast([255, 255, 255, 255]), None);
    }
}
