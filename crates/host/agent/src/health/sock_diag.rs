//! Asks the kernel which cgroups have created listening TCP sockets; see sock_diag(7).
//!
//! This needs Linux 5.8 and no privilege. The links in `/proc/PID/fd` would need `CAP_SYS_PTRACE`,
//! which fleetd does not have.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const TCP_LISTEN: u32 = 10;
const INET_DIAG_CGROUP_ID: u16 = 21;
/// The sizes of `nlmsghdr`, `inet_diag_req_v2` and `inet_diag_msg`.
const HEADER_SIZE: usize = 16;
const REQUEST_SIZE: usize = 56;
const SOCKET_SIZE: usize = 72;

/// Returns the IDs of the cgroups whose sockets may accept a connection to `peer`.
pub(super) fn listening_cgroups(peer: SocketAddr) -> io::Result<Vec<u64>> {
    let (flags, protocol) = (SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkSockDiag);
    let netlink = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
    let (mut cgroups, mut buffer) = (Vec::new(), vec![0; 32 << 10]);
    'families: for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        send(netlink.as_raw_fd(), &request(family), MsgFlags::empty())?;
        loop {
            let length = recv(netlink.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
            let mut rest = &buffer[..length];
            // each message begins with its length (4 bytes) and its type (2)
            while let Some(length) = field(rest, 0).map(u32::from_ne_bytes) {
                // the end of the list, or an error such as that of a kernel without IPv6
                if field(rest, 4) != Some(SOCK_DIAG_BY_FAMILY.to_ne_bytes()) {
                    continue 'families;
                }
                let length = length as usize;
                let message = rest
                    .get(HEADER_SIZE..length)
                    .ok_or(io::ErrorKind::InvalidData)?;
                cgroups.extend(cgroup_if_accepting(message, family, peer));
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
    Ok(cgroups)
}

/// Builds the request for all listening TCP sockets of an address family.
fn request(family: AddressFamily) -> Vec<u8> {
    let mut request = Vec::from(((HEADER_SIZE + REQUEST_SIZE) as u32).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(DUMP.to_ne_bytes());
    request.resize(HEADER_SIZE, 0);
    request.extend([family as u8, SockProtocol::Tcp as u8, 0, 0]);
    request.extend((1_u32 << TCP_LISTEN).to_ne_bytes());
    request.resize(HEADER_SIZE + REQUEST_SIZE, 0);
    request
}

/// Returns the cgroup of a socket if it listens at `peer`.
///
/// `message` is an `inet_diag_msg`, with the port at byte 4 and the address at byte 8. Attributes
/// follow, each with its length (2 bytes), its type (2) and its value, padded to a multiple of 4.
fn cgroup_if_accepting(message: &[u8], family: AddressFamily, peer: SocketAddr) -> Option<u64> {
    let port = u16::from_be_bytes(field(message, 4)?);
    let ip = match family {
        AddressFamily::Inet => IpAddr::from(field::<4>(message, 8)?),
        _ => IpAddr::from(field::<16>(message, 8)?).to_canonical(),
    };
    if port != peer.port() || !(ip.is_unspecified() || ip == peer.ip()) {
        return None;
    }
    let mut attributes = message.get(SOCKET_SIZE..)?;
    while field(attributes, 2)? != INET_DIAG_CGROUP_ID.to_ne_bytes() {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        attributes = attributes.get(length.max(4).next_multiple_of(4)..)?;
    }
    field(attributes, 4).map(u64::from_ne_bytes)
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}
