//! Datagrams on a socket that has many addresses. A reply must come from the address that was asked.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::libc::{in_addr, in_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The two ends of a query.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ends {
    pub(crate) client: SocketAddr,
    /// The address that the client has asked; none unless the socket has `IP_PKTINFO`.
    pub(crate) server: Option<Ipv4Addr>,
}

/// Returns the length of the next datagram, and its ends.
pub(crate) async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Ends)> {
    let mut control = nix::cmsg_space!(in_pktinfo);
    let read = || {
        let (mut parts, flags) = ([IoSliceMut::new(buffer)], MsgFlags::empty());
        let message =
            recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut control), flags)?;
        let server = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(Ipv4Addr::from(info.ipi_addr.s_addr.to_ne_bytes()))
            }
            _ => None,
        });
        let client = message.address.and_then(|address| {
            let v4 = address.as_sockaddr_in().map(|it| SocketAddr::from(*it));
            v4.or_else(|| address.as_sockaddr_in6().map(|it| SocketAddr::from(*it)))
        });
        let client = client.ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok((message.bytes, Ends { client, server }))
    };
    socket.async_io(Interest::READABLE, read).await
}

/// Sends a reply, if there is one. If that fails, the client asks again.
pub(crate) async fn send(socket: &UdpSocket, reply: Option<Vec<u8>>, ends: Ends) {
    let Some(reply) = reply else {
        return;
    };
    let address = |ip: Ipv4Addr| in_addr {
        s_addr: u32::from_ne_bytes(ip.octets()),
    };
    let source = ends.server.map(|ip| in_pktinfo {
        ipi_ifindex: 0,
        ipi_spec_dst: address(ip),
        ipi_addr: address(Ipv4Addr::UNSPECIFIED),
    });
    let write = || {
        let control = source.as_ref().map(ControlMessage::Ipv4PacketInfo);
        let (parts, client) = ([IoSlice::new(&reply)], SockaddrStorage::from(ends.client));
        let (descriptor, flags) = (socket.as_raw_fd(), MsgFlags::empty());
        sendmsg(descriptor, &parts, control.as_slice(), flags, Some(&client))
            .map_err(io::Error::from)
    };
    let _ = socket.async_io(Interest::WRITABLE, write).await;
}
