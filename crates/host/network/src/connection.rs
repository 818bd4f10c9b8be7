//! Lists and ends the TCP connections of this thread's network namespace, with sock_diag(7).
//!
//! `ss --kill` makes the same call. But it cannot select by the time of the last packet, and it
//! succeeds on a kernel that ends nothing.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use address::netlink::request;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NetlinkDeserializable, NetlinkHeader};
use network_plan::Protocol;
use nix::libc::{AF_INET, AF_INET6, ENOENT, EOPNOTSUPP, ESTALE};
use nix::sys::socket::SockProtocol;

use crate::sockets::{Request, SocketId, TCP_ESTABLISHED, address_at, attribute};

/// From `linux/sock_diag.h`, `linux/inet_diag.h` and `net/tcp_states.h`.
const SOCK_DESTROY: u16 = 21;
const INET_DIAG_INFO: u16 = 2;
const TCP_SYN_SENT: u32 = 2;
const TCP_FIN_WAIT1: u32 = 4;
const TCP_FIN_WAIT2: u32 = 5;
const TCP_CLOSE_WAIT: u32 = 8;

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
    /// The time since the last packet arrived; none while the connection is being opened, and once
    /// the kernel only awaits its end.
    pub silence: Option<Duration>,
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
            let query = Request {
                extensions: 1 << (INET_DIAG_INFO - 1),
                ..Request::list(family, Protocol::Tcp, WAITING)
            };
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

/// Reads `struct inet_diag_msg`, whose socket ID begins at offset 4, and `struct tcp_info`. That has
/// the milliseconds since the last data at offset 52, and since the last acknowledgement at 56.
fn parse(payload: &[u8]) -> Option<Connection> {
    let (message, attributes) = payload.split_at_checked(72)?;
    let info = attribute(attributes, INET_DIAG_INFO);
    let field = |offset| Some(u32::from_ne_bytes(*info.get(offset..)?.first_chunk()?));
    let millis = field(52).min(field(56));
    let millis = millis.filter(|_| u32::from(message[1]) != TCP_SYN_SENT);
    Some(Connection {
        remote: address_at(message, 24, 6)?,
        silence: millis.map(|millis| Duration::from_millis(millis.into())),
        family: message[0].into(),
        id: *message[4..].first_chunk()?,
    })
}
