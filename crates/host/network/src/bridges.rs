//! The machine's bridges, and what is connected to them.

use std::io;
use std::net::IpAddr;

use address::netlink::request;
use model::network::INTERFACE;
use netlink_packet_core::{NLM_F_DUMP, NetlinkDeserializable, NetlinkHeader};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::LinkMessage;
use netlink_packet_route::route::RouteAttribute;
use network_plan::Bridge;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::libc::{IFLA_IFNAME, IFLA_INFO_KIND, IFLA_LINKINFO, IFLA_MASTER};
use nix::sys::socket::SockProtocol;

use crate::link::{destination, routes};
use crate::sockets::attribute;

/// Returns the bridges that have ports, which here are attached interfaces. A bridge is only for
/// this machine's containers if all its ports are veth devices, and it has no default route.
/// Otherwise it *leads elsewhere*.
pub(crate) fn bridges() -> io::Result<Vec<Bridge>> {
    let query = RouteNetlinkMessage::GetLink(LinkMessage::default());
    let links: Vec<Link> = request(SockProtocol::NetlinkRoute, query, NLM_F_DUMP)?;
    let routes = routes()?;
    let describe = |bridge: &Link| {
        let ports = || {
            links
                .iter()
                .filter(|link| link.master == Some(bridge.index))
        };
        let through = RouteAttribute::Oif(bridge.index);
        let own_routes = || {
            routes
                .iter()
                .filter(|route| route.attributes.contains(&through))
        };
        let has_default_route =
            own_routes().any(|route| route.header.destination_prefix_length == 0);
        ports().next().map(|_| Bridge {
            name: bridge.name.clone(),
            leads_elsewhere: has_default_route || ports().any(|port| port.kind != "veth"),
            networks: own_routes().filter_map(destination).collect(),
        })
    };
    Ok(links
        .iter()
        .filter(|link| link.kind == "bridge")
        .filter_map(describe)
        .collect())
}

/// Whether an address of this machine is on the cluster's network, or only for its containers.
pub fn is_inside(ip: IpAddr) -> bool {
    let is_for_containers = |name: &str| {
        bridges()
            .into_iter()
            .flatten()
            .any(|it| it.name == name && !it.leads_elsewhere)
    };
    let has_ip = |entry: &InterfaceAddress| {
        entry.address.is_some_and(|address| {
            address.as_sockaddr_in().is_some_and(|v4| v4.ip() == ip)
                || address.as_sockaddr_in6().is_some_and(|v6| v6.ip() == ip)
        })
    };
    !ip.is_unspecified()
        && getifaddrs()
            .into_iter()
            .flatten()
            .find(has_ip)
            .is_some_and(|entry| {
                entry.interface_name == INTERFACE || is_for_containers(&entry.interface_name)
            })
}

/// A network interface, parsed by hand. With the library's type, an interface is dropped if one of
/// its attributes is misread. A bridge whose network card is missing from the list would then pass
/// for a bridge of containers.
struct Link {
    index: u32,
    name: String,
    kind: String,
    master: Option<u32>,
}

impl NetlinkDeserializable for Link {
    type Error = io::Error;

    /// Reads `struct ifinfomsg` and the attributes that follow it.
    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> io::Result<Link> {
        const MESSAGE_SIZE: usize = 16;
        const INDEX_OFFSET: usize = 4;
        let (message, attributes) = payload
            .split_at_checked(MESSAGE_SIZE)
            .ok_or(io::ErrorKind::InvalidData)?;
        let number = |bytes: &[u8]| bytes.first_chunk().copied().map(u32::from_ne_bytes);
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).replace('\0', "");
        Ok(Link {
            index: number(&message[INDEX_OFFSET..]).unwrap_or_default(),
            name: text(attribute(attributes, IFLA_IFNAME)),
            kind: text(attribute(
                &attribute(attributes, IFLA_LINKINFO),
                IFLA_INFO_KIND,
            )),
            master: number(&attribute(attributes, IFLA_MASTER)),
        })
    }
}
