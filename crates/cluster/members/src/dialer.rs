//! Opens TCP connections to members, and notes which of them a firewall has prohibited.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};
use parking_lot::Mutex;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::Instant;

/// The ICMP message "destination unreachable", and its codes for "administratively prohibited": see
/// RFC 1812, 5.2.7.1. firewalld rejects connections with them.
const DESTINATION_UNREACHABLE: u8 = 3;
const PROHIBITED: [u8; 3] = [9, 10, 13];

/// How long an address is reported as rejected after a firewall has prohibited a connection to it.
const REJECTION_LIFETIME: Duration = Duration::from_secs(2);

/// Opens all TCP connections of this member, and remembers their rejections for the probes that
/// test whether a machine is alive.
///
/// Linux sends only one rejection per second to each machine. If the firewall of m2 has just
/// rejected another connection from this machine, a probe of m2 gets no answer, as if m2 were dead.
#[derive(Debug, Default)]
pub(super) struct Dialer {
    rejections: Mutex<BTreeMap<SocketAddr, Instant>>,
}

impl Dialer {
    /// Connects to `host:port`, where the host may be a name.
    pub(super) async fn connect_to_host(&self, address: &str) -> io::Result<TcpStream> {
        let mut connected = Err(ErrorKind::NotFound.into());
        for address in lookup_host(address).await? {
            connected = self.connect(address).await;
            if connected.is_ok() {
                break;
            }
        }
        connected
    }

    /// Connects to an address.
    pub(super) async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let (error, is_rejected) = if address.is_ipv6() {
            let error = match TcpStream::connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            };
            let is_rejected = error.raw_os_error() == Some(libc::EACCES);
            (error, is_rejected)
        } else {
            // connect(2) reports a rejection like a machine that does not answer. Only the socket's
            // error queue has the difference, since Linux 5.8.
            let socket = TcpSocket::new_v4()?;
            setsockopt(&socket, sockopt::Ipv4RecvErr, &true)?;
            let errors = socket.as_fd().try_clone_to_owned()?;
            let error = match socket.connect(address).await {
                Ok(stream) if stream.peer_addr().is_ok() => {
                    // switch the option off: it would end the connection at the first ICMP error
                    setsockopt(&stream, sockopt::Ipv4RecvErr, &false)?;
                    return Ok(stream);
                }
                // a queued error has woken the attempt before the kernel has ended it
                Ok(_) => ErrorKind::HostUnreachable.into(),
                Err(error) => error,
            };
            (error, queued_error(&errors).is_some_and(is_prohibited))
        };
        if is_rejected {
            let mut rejections = self.rejections.lock();
            rejections.retain(|_, time| time.elapsed() < REJECTION_LIFETIME);
            rejections.insert(address, Instant::now());
        }
        Err(error)
    }

    /// Whether a firewall has just prohibited a connection to an address.
    pub(super) fn is_rejected(&self, address: SocketAddr) -> bool {
        let rejection = self.rejections.lock().get(&address).copied();
        rejection.is_some_and(|time| time.elapsed() < REJECTION_LIFETIME)
    }
}

fn is_prohibited(error: libc::sock_extended_err) -> bool {
    (error.ee_origin, error.ee_type) == (libc::SO_EE_ORIGIN_ICMP, DESTINATION_UNREACHABLE)
        && PROHIBITED.contains(&error.ee_code)
}

/// Takes the first error from the error queue of a socket; see `IP_RECVERR` in ip(7).
fn queued_error(socket: &OwnedFd) -> Option<libc::sock_extended_err> {
    let mut control = nix::cmsg_space!(libc::sock_extended_err, libc::sockaddr_in);
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    let message = recvmsg::<()>(socket.as_raw_fd(), &mut [], Some(&mut control), flags).ok()?;
    message.cmsgs().ok()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4RecvErr(error, _) => Some(error),
        _ => None,
    })
}
