//! Reads and changes addresses and routes with rtnetlink(7).
//!
//! A [`Placement`] says on which interface a unit's address belongs. The address is added without a
//! network (/32 or /128), and gets a separate route if the machine has no address in that network.
//! It always has a lifetime, so a *permanent* address is never a unit's.

mod socket;
mod types;

use std::io;
use std::net::IpAddr;

use model::address::IpNetwork;
use netlink_packet_core::{
    DefaultNla, Emitable, NLA_F_NESTED, NLM_F_APPEND, NLM_F_CREATE, NLM_F_REPLACE,
};
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, CacheInfo};
use netlink_packet_route::link::{AfSpecInet, AfSpecUnspec, LinkAttribute, LinkMessage};
use netlink_packet_route::route::{
    RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::errno::Errno;

pub(crate) use types::{Change, InterfaceAddress, Placement};

pub use socket::{Monitor, change, dump, request};

/// The metric of the route to a unit's network. The machine's own routes have lower ones, and win.
const ROUTE_METRIC: u32 = 1 << 20;
/// From `linux/if_link.h`.
const IFLA_INET_CONF: u16 = 1;

/// Returns the addresses of all interfaces. None is marked as that of a unit.
pub(crate) fn addresses() -> io::Result<Vec<InterfaceAddress>> {
    Ok(address_messages()?
        .iter()
        .filter_map(parse_address)
        .collect())
}

/// Carries out a change. The kernel deletes what is added after `lifetime` seconds.
pub(crate) fn apply(change: &Change, lifetime: u32) -> io::Result<()> {
    match change {
        Change::Put(placement) => {
            put_address(placement, lifetime)?;
            put_route(placement, lifetime)
        }
        Change::Delete(address) => {
            let message = address_message(address.network, address.interface);
            let gone = [Errno::EADDRNOTAVAIL, Errno::ENODEV];
            socket::change(RouteNetlinkMessage::DelAddress(message), 0, &gone)
        }
    }
}

/// Makes an address the only permanent IPv4 address of an interface. Those of units stay.
pub fn set_own_address(interface: u32, wanted: IpNetwork) -> io::Result<()> {
    for address in addresses()? {
        if address.interface == interface
            && address.is_permanent
            && address.network.ip.is_ipv4()
            && address.network != wanted
        {
            apply(&Change::Delete(address), 0)?;
        }
    }
    let message = RouteNetlinkMessage::NewAddress(address_message(wanted, interface));
    socket::change(message, NLM_F_CREATE, &[Errno::EEXIST])
}

/// Deletes the IPv4 route of a placement, and keeps the address. An IPv6 route is left to expire,
/// because it may serve other addresses.
pub(crate) fn delete_route(placement: &Placement) -> io::Result<()> {
    match route_message(placement).filter(|_| placement.ip.is_ipv4()) {
        Some(route) => socket::change(RouteNetlinkMessage::DelRoute(route), 0, &[Errno::ESRCH]),
        None => Ok(()),
    }
}

fn put_address(placement: &Placement, lifetime: u32) -> io::Result<()> {
    let mut message = address_message(IpNetwork::host(placement.ip), placement.interface);
    let mut times = CacheInfo::default();
    times.ifa_valid = lifetime;
    // a preferred lifetime of 0 deprecates an IPv6 address, so that outgoing connections do not
    // choose it as their source
    times.ifa_preferred = if placement.ip.is_ipv4() { lifetime } else { 0 };
    message.attributes.extend([
        AddressAttribute::CacheInfo(times),
        // skip duplicate address detection: the service has looked for other users itself
        AddressAttribute::Flags(AddressFlags::Nodad | AddressFlags::Noprefixroute),
    ]);
    let message = RouteNetlinkMessage::NewAddress(message);
    socket::change(message, NLM_F_CREATE | NLM_F_REPLACE, &[])
}

fn put_route(placement: &Placement, lifetime: u32) -> io::Result<()> {
    let Some(mut route) = route_message(placement) else {
        return Ok(());
    };
    if placement.ip.is_ipv6() {
        route.attributes.push(RouteAttribute::Expires(lifetime));
    }
    // the kernel renews the lifetime of a route that exists
    let route = RouteNetlinkMessage::NewRoute(route);
    socket::change(route, NLM_F_CREATE | NLM_F_APPEND, &[Errno::EEXIST])
}

/// Switches an option of an interface on. `linux/ip.h` has the numbers.
pub fn enable_ipv4_option(interface: u32, option: u16) -> io::Result<()> {
    let option = DefaultNla::new(option, 1_u32.to_ne_bytes().into());
    let mut options = vec![0; option.buffer_len()];
    option.emit(&mut options);
    let options = AfSpecInet::Other(DefaultNla::new(IFLA_INET_CONF | NLA_F_NESTED, options));
    let mut link = LinkMessage::default();
    link.header.index = interface;
    let families = vec![AfSpecUnspec::Inet(vec![options])];
    link.attributes.push(LinkAttribute::AfSpecUnspec(families));
    socket::change(RouteNetlinkMessage::SetLink(link), 0, &[])
}

fn address_messages() -> io::Result<Vec<AddressMessage>> {
    let answers = socket::dump(&RouteNetlinkMessage::GetAddress(AddressMessage::default()))?;
    let addresses = answers.into_iter().filter_map(|answer| match answer {
        RouteNetlinkMessage::NewAddress(address) => Some(address),
        _ => None,
    });
    Ok(addresses.collect())
}

fn parse_address(message: &AddressMessage) -> Option<InterfaceAddress> {
    let (mut local, mut peer, mut flags) = (None, None, AddressFlags::empty());
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(ip) => local = Some(*ip),
            AddressAttribute::Address(ip) => peer = Some(*ip),
            AddressAttribute::Flags(all) => flags = *all,
            _ => {}
        }
    }
    Some(InterfaceAddress {
        network: IpNetwork {
            // an IPv6 address without a peer has only one of the two
            ip: local.or(peer)?,
            prefix: message.header.prefix_len,
        },
        interface: message.header.index,
        of_unit: false,
        is_permanent: flags.contains(AddressFlags::Permanent),
        is_secondary: flags.contains(AddressFlags::Secondary),
    })
}

fn address_message(address: IpNetwork, interface: u32) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(address.ip);
    message.header.prefix_len = address.prefix;
    message.header.index = interface;
    message.attributes = vec![
        AddressAttribute::Local(address.ip),
        AddressAttribute::Address(address.ip),
    ];
    message
}

fn route_message(placement: &Placement) -> Option<RouteMessage> {
    let network = placement.route?;
    let mut route = RouteMessage::default();
    route.header.address_family = family(network.ip);
    route.header.destination_prefix_length = network.prefix;
    route.header.table = RouteHeader::RT_TABLE_MAIN;
    // mark the route as the kernel's own, because network managers leave such routes alone
    route.header.protocol = RouteProtocol::Kernel;
    route.header.scope = RouteScope::Link;
    route.header.kind = RouteType::Unicast;
    route.attributes = vec![
        RouteAttribute::Destination(network.ip.into()),
        RouteAttribute::Oif(placement.interface),
        RouteAttribute::Priority(ROUTE_METRIC),
    ];
    if placement.ip.is_ipv4() {
        // the kernel deletes the route together with this address
        route
            .attributes
            .push(RouteAttribute::PrefSource(placement.ip.into()));
    }
    Some(route)
}

fn family(ip: IpAddr) -> AddressFamily {
    match ip {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}
