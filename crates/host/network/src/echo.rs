//! Probes the paths with ICMP. The other kernel answers, so a probe needs no port and no process.

use std::io;
use std::net::IpAddr;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

/// An echo request with its checksum, and without identifier or data; see RFC 792.
const REQUEST: [u8; 8] = [8, 0, 0xf7, 0xff, 0, 0, 0, 0];
const REPLY_TYPE: u8 = 0;

/// A raw socket. Its system calls are those of a UDP socket.
pub(crate) struct Echo(UdpSocket);

impl Echo {
    /// Opens a socket that sends and receives only on the interface with this index.
    pub(crate) fn open(interface: u32) -> io::Result<Echo> {
        let socket = Socket::new(
            Domain::IPV4,
            Type::RAW.nonblocking(),
            Some(Protocol::ICMPV4),
        )?;
        socket.bind_device_by_index_v4(interface.try_into().ok())?;
        UdpSocket::from_std(socket.into()).map(Echo)
    }

    /// Sends a probe. One that cannot be sent stays without an answer.
    pub(crate) fn send(&self, to: IpAddr) {
        let target = std::net::SocketAddr::new(to, 0).into();
        _ = socket2::SockRef::from(&self.0).send_to(&REQUEST, &target);
    }

    /// Returns the sender of the next reply.
    pub(crate) async fn reply(&self) -> io::Result<IpAddr> {
        loop {
            let mut packet = [0xff; 64];
            let (_, sender) = self.0.recv_from(&mut packet).await?;
            let header_length = usize::from(packet[0] & 0xf) * 4;
            if packet[header_length] == REPLY_TYPE {
                return Ok(sender.ip());
            }
        }
    }
}
