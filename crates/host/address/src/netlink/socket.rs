//! Requests to the kernel, and its notifications.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkBuffer, NetlinkDeserializable,
    NetlinkHeader, NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use netlink_packet_route::RouteNetlinkMessage;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, send,
    socket,
};
use os::readable::Readable;

/// The groups for changes of addresses and links.
const GROUPS: i32 = libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;
/// The size of the largest datagram that the kernel sends.
const MAX_DATAGRAM: usize = 32 * 1024;
/// How often a list is read while it keeps changing.
const DUMP_ATTEMPTS: usize = 10;

/// Changes something. The errors in `harmless` count as success.
pub fn change(message: RouteNetlinkMessage, flags: u16, harmless: &[Errno]) -> io::Result<()> {
    match request::<RouteNetlinkMessage>(SockProtocol::NetlinkRoute, message, NLM_F_ACK | flags) {
        Err(error)
            if harmless
                .iter()
                .any(|it| error.raw_os_error() == Some(*it as i32)) =>
        {
            Ok(())
        }
        answer => answer.map(drop),
    }
}

/// Reads a list that has not changed meanwhile.
pub fn dump(message: &RouteNetlinkMessage) -> io::Result<Vec<RouteNetlinkMessage>> {
    for _ in 1..DUMP_ATTEMPTS {
        match request(SockProtocol::NetlinkRoute, message.clone(), NLM_F_DUMP) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            answer => return answer,
        }
    }
    request(SockProtocol::NetlinkRoute, message.clone(), NLM_F_DUMP)
}

/// Sends a message and reads the kernel's answer, which is there at once.
pub fn request<Answer: NetlinkDeserializable>(
    protocol: SockProtocol,
    message: impl NetlinkSerializable,
    flags: u16,
) -> io::Result<Vec<Answer>> {
    let mut message = NetlinkMessage::new(
        NetlinkHeader::default(),
        NetlinkPayload::InnerMessage(message),
    );
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut buffer = vec![0; MAX_DATAGRAM];
    let bytes = &mut buffer[..message.buffer_len()];
    message.serialize(bytes);
    let socket = open(protocol, SockFlag::SOCK_CLOEXEC, 0)?;
    send(socket.as_raw_fd(), bytes, MsgFlags::empty())?;
    let mut answers = Vec::new();
    loop {
        let length = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let header = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
            if header.flags() & NLM_F_DUMP_INTR != 0 {
                return Err(io::ErrorKind::Interrupted.into());
            }
            match NetlinkMessage::deserialize(rest).map(|it| it.payload) {
                Ok(NetlinkPayload::InnerMessage(answer)) => answers.push(answer),
                Ok(NetlinkPayload::Error(error)) if error.code.is_some() => {
                    return Err(error.to_io());
                }
                Ok(NetlinkPayload::Done(done)) if done.code < 0 => {
                    return Err(io::Error::from_raw_os_error(-done.code));
                }
                // an entry of another program, with an attribute that the library misreads
                Err(_) if i32::from(header.message_type()) >= libc::NLMSG_MIN_TYPE => {}
                Err(error) => return Err(io::Error::other(error)),
                // an acknowledgement, or the end of a list
                _ => return Ok(answers),
            }
            let length = (header.length() as usize).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
        }
    }
}

fn open(protocol: SockProtocol, flags: SockFlag, groups: u32) -> io::Result<OwnedFd> {
    let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
    Ok(socket)
}

/// Notices changes in the kernel.
pub struct Monitor {
    socket: OwnedFd,
    readable: Readable,
}

impl Monitor {
    /// Follows addresses and links.
    pub(crate) fn start() -> io::Result<Monitor> {
        Monitor::of(SockProtocol::NetlinkRoute, GROUPS)
    }

    /// Follows the multicast groups in a bit mask.
    pub fn of(protocol: SockProtocol, groups: i32) -> io::Result<Monitor> {
        let groups = u32::try_from(groups).unwrap_or(0);
        let socket = open(
            protocol,
            SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
            groups,
        )?;
        Ok(Monitor {
            readable: Readable::new(&socket)?,
            socket,
        })
    }

    /// Waits for the next change. Several changes at a time count as one.
    pub async fn changed(&self) -> io::Result<()> {
        let mut buffer = [0; 8192];
        let mut receive = || recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty());
        let first = self.readable.read(|| match receive() {
            // changes were lost because there were too many
            Err(Errno::ENOBUFS) => Ok(()),
            received => Ok(received.map(drop)?),
        });
        first.await?;
        while receive().is_ok() {}
        Ok(())
    }
}
