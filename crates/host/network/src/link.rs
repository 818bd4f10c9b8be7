//! The interface, its address and the routes.
//!
//! The interface is WireGuard's, and the *range* is the addresses of the cluster's network. In this
//! file, the *guard* is a route that rejects packets to the range while the interface is missing.

use std::io;

use address::netlink::{change, dump, enable_ipv4_option, set_own_address};
use model::address::IpNetwork;
use model::network::INTERFACE;
use model::own_service::WIREGUARD;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use network_plan::Mesh;
use nix::errno::Errno;
use nix::net::if_::if_nametoindex;

/// With WireGuard's default of 1,420, large answers hang on a path that silently drops large packets.
const MTU: u32 = 1280;

/// The metric of the guard, by which it is recognized. The route of the interface has a lower one.
const GUARD_METRIC: u32 = 7_443_000;

/// From `linux/ip.h`.
const IPV4_DEVCONF_FORWARDING: u16 = 1;

/// The index of the interface, if it exists.
pub(crate) fn index() -> Option<u32> {
    if_nametoindex(INTERFACE).ok()
}

/// Returns a route of the machine that collides with the range. The interface's own routes, and
/// those that drop packets, do not count. Once the machine `has_used` the range, neither does a
/// wider route.
pub(crate) fn collision(mesh: &Mesh, has_used: bool) -> io::Result<Option<IpNetwork>> {
    // the interface may vanish in between, so its index is read first
    let own = index().map(RouteAttribute::Oif);
    let mut routes = routes()?;
    routes.retain(|route| {
        !matches!(
            route.header.kind,
            RouteType::Unreachable | RouteType::BlackHole | RouteType::Prohibit
        ) && own
            .as_ref()
            .is_none_or(|own| !route.attributes.contains(own))
    });
    Ok(routes
        .iter()
        .filter_map(destination)
        .find(|it| mesh.collides_with(it, has_used)))
}

/// Makes `range` the only range with a guard: an `unreachable` route, without which packets would
/// follow the default route in clear text while the interface is missing.
pub(crate) fn guard(range: Option<IpNetwork>) -> io::Result<()> {
    let metric = RouteAttribute::Priority(GUARD_METRIC);
    for route in routes()? {
        if route.attributes.contains(&metric) && destination(&route) != range {
            change(RouteNetlinkMessage::DelRoute(route), 0, &[Errno::ESRCH])?;
        }
    }
    range.map_or(Ok(()), |it| add_route(it, RouteType::Unreachable, metric))
}

fn add_route(range: IpNetwork, kind: RouteType, detail: RouteAttribute) -> io::Result<()> {
    let mut route = RouteMessage::default();
    route.header.address_family = AddressFamily::Inet;
    route.header.destination_prefix_length = range.prefix;
    route.header.table = RouteHeader::RT_TABLE_MAIN;
    // network managers leave the kernel's routes alone
    route.header.protocol = RouteProtocol::Kernel;
    route.header.kind = kind;
    route.attributes = vec![RouteAttribute::Destination(range.ip.into()), detail];
    change(
        RouteNetlinkMessage::NewRoute(route),
        NLM_F_CREATE | NLM_F_EXCL,
        &[Errno::EEXIST],
    )
}

/// Creates the interface if it is missing, and gives it its address. Returns its index.
pub(crate) async fn set_up(mesh: &Mesh) -> io::Result<u32> {
    if index().is_none() {
        create().await?;
    }
    let index = if_nametoindex(INTERFACE)?;
    let mut link = link();
    (link.header.flags, link.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
    link.attributes.push(LinkAttribute::Mtu(MTU));
    change(RouteNetlinkMessage::SetLink(link), 0, &[])?;
    set_own_address(
        index,
        IpNetwork {
            ip: mesh.own.address,
            ..mesh.network.range
        },
    )?;
    // the kernel adds this route with the address, but another program may have deleted it
    add_route(
        mesh.network.range,
        RouteType::Unicast,
        RouteAttribute::Oif(index),
    )?;
    // enable forwarding only if it is off: the kernel announces each request as a change, which
    // would start the service's next round
    let forwarding = format!("/proc/sys/net/ipv4/conf/{INTERFACE}/forwarding");
    if mesh.may_relay() && std::fs::read(forwarding)?.starts_with(b"0") {
        enable_ipv4_option(index, IPV4_DEVCONF_FORWARDING)?;
    }
    Ok(index)
}

/// Removes the interface and the guard.
pub(crate) fn remove() -> io::Result<()> {
    change(RouteNetlinkMessage::DelLink(link()), 0, &[Errno::ENODEV])?;
    guard(None)
}

async fn create() -> io::Result<()> {
    let mut link = link();
    link.attributes
        .push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(
            InfoKind::Wireguard,
        )]));
    change(
        RouteNetlinkMessage::NewLink(link),
        NLM_F_CREATE,
        &[Errno::EOPNOTSUPP],
    )?;
    if index().is_some() {
        return Ok(());
    }
    let missing = |_| io::Error::other("the kernel has no WireGuard; install wireguard-go");
    os::program::find("wireguard-go").map_err(missing)?;
    systemd::own_services::systemctl(&["restart", WIREGUARD.name]).await
}

fn link() -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes
        .push(LinkAttribute::IfName(INTERFACE.to_owned()));
    link
}

/// The IPv4 routes of all tables.
pub(crate) fn routes() -> io::Result<Vec<RouteMessage>> {
    let mut request = RouteMessage::default();
    request.header.address_family = AddressFamily::Inet;
    let answers = dump(&RouteNetlinkMessage::GetRoute(request))?;
    let routes = answers.into_iter().filter_map(|answer| match answer {
        RouteNetlinkMessage::NewRoute(route) => Some(route),
        _ => None,
    });
    Ok(routes.collect())
}

pub(crate) fn destination(route: &RouteMessage) -> Option<IpNetwork> {
    route
        .attributes
        .iter()
        .find_map(|attribute| match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(ip)) => Some(IpNetwork {
                ip: (*ip).into(),
                prefix: route.header.destination_prefix_length,
            }),
            _ => None,
        })
}
