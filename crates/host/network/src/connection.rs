//! Lists, ends and probes the TCP connections of this thread's network namespace.
//!
//! `ss --kill` makes the same call of sock_diag(7), but succeeds on a kernel that ends nothing.

use std::io;
use std::net::{IpAddr, SocketAddr};

use address::netlink::request;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NetlinkDeserializable, NetlinkHeader};
use network_plan::Protocol;
use nix::libc::{AF_INET, AF_INET6, ENOENT, EOPNOTSUPP, ESTALE, IPPROTO_RAW};
use nix::sys::socket::SockProtocol;
use socket2::{Domain, Socket, Type};

use crate::sockets::{Request, SocketId, TCP_ESTABLISHED, address_at};

/// From `linux/sock_diag.h`, `linux/inet_diag.h` and `net/tcp_states.h`.
const SOCK_DESTROY: u16 = 21;
const TCP_SYN_SENT: u32 = 2;
const TCP_FIN_WAIT1: u32 = 4;
const TCP_FIN_WAIT2: u32 = 5;
const TCP_CLOSE_WAIT: u32 = 8;

/// Half of the space of sequence numbers.
const HALF: u32 = 1 << 31;

/// The states in which a program can wait for its peer.
const WAITING: u32 = 1 << TCP_ESTABLISHED
    | 1 << TCP_SYN_SENT
    | 1 << TCP_FIN_WAIT1
    | 1 << TCP_FIN_WAIT2
    | 1 << TCP_CLOSE_WAIT;

/// A TCP connection.
#[derive(Debug)]
pub struct Connection {
    /// The far end. An IPv4 address is never mapped to IPv6.
    pub remote: SocketAddr,
    local: SocketAddr,
    is_opening: bool,
    family: i32,
    id: SocketId,
}

impl Connection {
    /// Returns the connections on which a program may wait.
    ///
    /// # Errors
    /// The kernel lacks sock_diag.
    pub fn list() -> io::Result<Vec<Connection>> {
        let mut all = Vec::new();
        for family in [AF_INET, AF_INET6] {
            let query = Request::list(family, Protocol::Tcp, WAITING);
            all.extend(request::<Connection>(
                SockProtocol::NetlinkSockDiag,
                query,
                NLM_F_DUMP,
            )?);
        }
        Ok(all)
    }

    /// Aborts the connection: its program gets `ECONNABORTED`. This needs `CAP_NET_ADMIN`.
    ///
    /// # Errors
    /// The kernel cannot do it, or the process may not.
    pub fn end(&self) -> io::Result<()> {
        destroy(self.family, self.id)
    }

    /// Makes the connection send an acknowledgement, which a peer that has forgotten it answers with a
    /// reset. TCP sends one for each segment outside of its window, so this hands it such a segment. CTDB
    /// calls that a tickle. It needs `CAP_NET_RAW`.
    ///
    /// # Errors
    /// The process may not, or the local address is gone.
    pub fn probe(&self) -> io::Result<()> {
        if self.is_opening {
            return Ok(());
        }
        let socket = Socket::new(
            Domain::for_address(self.local),
            Type::RAW,
            Some(IPPROTO_RAW.into()),
        )?;
        let to = SocketAddr::new(self.local.ip(), 0);
        // connection tracking takes a segment for valid only if both its numbers are behind the window
        for numbers in [[0, 0], [0, HALF], [HALF, 0], [HALF, HALF]] {
            socket.send_to(&stray_packet(self.remote, self.local, numbers), &to.into())?;
        }
        Ok(())
    }

    /// Whether the kernel can [end](Self::end) connections. This needs no privilege, because the
    /// kernel looks for the socket before it checks the caller.
    pub fn can_be_ended() -> bool {
        let refusal = destroy(AF_INET, [0; _]).err();
        refusal.and_then(|error| error.raw_os_error()) != Some(EOPNOTSUPP)
    }
}

fn destroy(family: i32, id: SocketId) -> io::Result<()> {
    let order = Request {
        message_type: SOCK_DESTROY,
        id,
        ..Request::list(family, Protocol::Tcp, WAITING)
    };
    match request::<Connection>(SockProtocol::NetlinkSockDiag, order, NLM_F_ACK) {
        // the connection has ended, and its addresses may belong to a new one with another cookie
        Err(error) if matches!(error.raw_os_error(), Some(ENOENT | ESTALE)) => Ok(()),
        answer => answer.map(drop),
    }
}

impl NetlinkDeserializable for Connection {
    type Error = io::Error;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> io::Result<Connection> {
        parse(payload).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

/// Reads `struct inet_diag_msg`, whose socket ID begins at offset 4.
fn parse(payload: &[u8]) -> Option<Connection> {
    let message = payload.get(..72)?;
    Some(Connection {
        remote: address_at(message, 24, 6)?,
        local: address_at(message, 8, 4)?,
        is_opening: u32::from(message[1]) == TCP_SYN_SENT,
        family: message[0].into(),
        id: *message[4..].first_chunk()?,
    })
}

/// Returns an IP packet with an empty TCP segment. `numbers` are its sequence number and its
/// acknowledgement.
fn stray_packet(from: SocketAddr, to: SocketAddr, numbers: [u32; 2]) -> Vec<u8> {
    const TCP: u8 = 6;
    const LENGTH: u8 = 20;
    const HOP_LIMIT: u8 = 64;
    const ACK: u8 = 0x10;
    let octets = |ip| match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let addresses = [octets(from.ip()), octets(to.ip())].concat();
    let mut segment = [0; LENGTH as usize];
    segment[..2].copy_from_slice(&from.port().to_be_bytes());
    segment[2..4].copy_from_slice(&to.port().to_be_bytes());
    segment[4..12].copy_from_slice(numbers.map(u32::to_be_bytes).as_flattened());
    // the length of the header in words of 32 bits, and the flags
    segment[12..14].copy_from_slice(&[(LENGTH / 4) << 4, ACK]);
    let sum = checksum(&[&addresses, &[0, TCP, 0, LENGTH][..], &segment].concat());
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    // the kernel fills in the length and the checksum of an IPv4 header
    let header: &[u8] = match from {
        SocketAddr::V4(_) => &[0x45, 0, 0, 0, 0, 0, 0, 0, HOP_LIMIT, TCP, 0, 0],
        SocketAddr::V6(_) => &[0x60, 0, 0, 0, 0, LENGTH, TCP, HOP_LIMIT],
    };
    [header, &addresses, &segment].concat()
}

/// The checksum of RFC 1071, for an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes
        .as_chunks()
        .0
        .iter()
        .map(|word| u16::from_be_bytes(*word));
    !words.fold(0, |sum: u16, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}
