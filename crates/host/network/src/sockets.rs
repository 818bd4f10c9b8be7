//! Lists the sockets that listen, and speaks sock_diag(7).
//!
//! The packet filter may ask twice a second. ss(8) would read the whole tree of cgroups each time.

use std::io;
use std::net::{IpAddr, SocketAddr};

use address::netlink::request;
use netlink_packet_core::{
    NLM_F_DUMP, NetlinkDeserializable, NetlinkHeader, NetlinkSerializable, NlasIterator,
};
use network_plan::Protocol;
use nix::libc::{AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP};
use nix::sys::socket::SockProtocol;

/// From `linux/sock_diag.h`, `linux/inet_diag.h` and `net/tcp_states.h`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_CGROUP_ID: u16 = 21;
pub(crate) const TCP_ESTABLISHED: u32 = 1;
const TCP_CLOSE: u32 = 7;
const TCP_LISTEN: u32 = 10;

/// The kernel gives ports from here on to clients. With UDP, those look like servers.
pub const FIRST_EPHEMERAL_PORT: u16 = 32768;

/// A socket that listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Socket {
    pub(crate) address: SocketAddr,
    /// A server of UDP may connect a socket to each of its clients.
    has_peer: bool,
    /// Tells it from an earlier socket with the same address.
    cookie: u64,
    /// The inode of the cgroup in which it was created. Linux tells it since 5.8.
    pub(crate) cgroup: Option<u64>,
}

/// Returns the sockets, except those of clients.
pub(crate) fn list() -> io::Result<Vec<(Protocol, Socket)>> {
    let mut all = Vec::new();
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        for family in [AF_INET, AF_INET6] {
            let states = match protocol {
                Protocol::Tcp => 1 << TCP_LISTEN,
                // the states of a socket without a peer, and with one
                Protocol::Udp => 1 << TCP_CLOSE | 1 << TCP_ESTABLISHED,
            };
            let query = Request::list(family, protocol, states);
            let found: Vec<Socket> = request(SockProtocol::NetlinkSockDiag, query, NLM_F_DUMP)?;
            all.extend(found.into_iter().map(|socket| (protocol, socket)));
        }
    }
    all.retain(|(_, socket)| !socket.has_peer || socket.address.port() < FIRST_EPHEMERAL_PORT);
    Ok(all)
}

/// Whether a TCP port has connections that no program has accepted yet.
///
/// # Errors
/// The kernel does not list its sockets.
pub fn has_queued_connections(port: u16) -> io::Result<bool> {
    for family in [AF_INET, AF_INET6] {
        let mut query = Request::list(family, Protocol::Tcp, 1 << TCP_LISTEN);
        query.id[..2].copy_from_slice(&port.to_be_bytes());
        let queues: Vec<QueueLength> = request(SockProtocol::NetlinkSockDiag, query, NLM_F_DUMP)?;
        if queues.iter().any(|QueueLength(length)| *length > 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// `idiag_rqueue` of a listener, at offset 56 of `struct inet_diag_msg`.
struct QueueLength(u32);

impl NetlinkDeserializable for QueueLength {
    type Error = io::Error;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> io::Result<QueueLength> {
        let bytes = payload.get(56..).and_then(<[u8]>::first_chunk);
        Ok(QueueLength(u32::from_ne_bytes(
            *bytes.ok_or(io::ErrorKind::InvalidData)?,
        )))
    }
}

/// `struct inet_diag_sockid`: the local and the remote port, both addresses in 16 bytes each, the
/// interface and the cookie.
pub(crate) type SocketId = [u8; 48];

/// `struct inet_diag_req_v2`, and the type of its message.
pub(crate) struct Request {
    pub(crate) message_type: u16,
    pub(crate) family: i32,
    pub(crate) protocol: Protocol,
    /// A mask of the wanted states.
    pub(crate) states: u32,
    pub(crate) id: SocketId,
}

impl Request {
    pub(crate) fn list(family: i32, protocol: Protocol, states: u32) -> Request {
        Request {
            message_type: SOCK_DIAG_BY_FAMILY,
            family,
            protocol,
            states,
            id: [0; _],
        }
    }
}

impl NetlinkSerializable for Request {
    fn message_type(&self) -> u16 {
        self.message_type
    }

    fn buffer_len(&self) -> usize {
        56
    }

    fn serialize(&self, buffer: &mut [u8]) {
        let protocol = match self.protocol {
            Protocol::Tcp => IPPROTO_TCP,
            Protocol::Udp => IPPROTO_UDP,
        };
        buffer[..2].copy_from_slice(&[self.family, protocol].map(|number| number.to_le_bytes()[0]));
        buffer[4..8].copy_from_slice(&self.states.to_ne_bytes());
        buffer[8..].copy_from_slice(&self.id);
    }
}

impl NetlinkDeserializable for Socket {
    type Error = io::Error;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> io::Result<Socket> {
        parse(payload).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

/// Reads `struct inet_diag_msg` and the attributes that follow it. The struct has 72 bytes: the
/// family at offset 0, the state at 1, the local port at 4, the local address at 8, and the cookie
/// at 44.
fn parse(payload: &[u8]) -> Option<Socket> {
    let (message, attributes) = payload.split_at_checked(72)?;
    let cgroup = attribute(attributes, INET_DIAG_CGROUP_ID);
    Some(Socket {
        address: address_at(message, 8, 4)?,
        has_peer: u32::from(message[1]) == TCP_ESTABLISHED,
        cookie: u64::from_ne_bytes(*message[44..].first_chunk()?),
        cgroup: cgroup.first_chunk().copied().map(u64::from_ne_bytes),
    })
}

/// Reads an address and a port at their offsets in `struct inet_diag_msg`.
pub(crate) fn address_at(message: &[u8], ip: usize, port: usize) -> Option<SocketAddr> {
    let ip = if i32::from(message[0]) == AF_INET {
        IpAddr::from(*message[ip..].first_chunk::<4>()?)
    } else {
        IpAddr::from(*message[ip..].first_chunk::<16>()?).to_canonical()
    };
    Some((ip, u16::from_be_bytes(*message[port..].first_chunk()?)).into())
}

/// Returns the value of one among the attributes of a netlink message; empty if it is missing.
pub(crate) fn attribute(attributes: &[u8], kind: u16) -> Vec<u8> {
    let found = NlasIterator::new(attributes)
        .flatten()
        .find(|it| it.kind() == kind);
    found.map(|it| it.value().to_vec()).unwrap_or_default()
}
