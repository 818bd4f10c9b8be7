//! Tries TCP ports, unnoticed by their programs.
//!
//! A probe resets its connection instead of completing the handshake, as HAProxy's checks do. The kernel
//! of the other machine answers, and the program accepts nothing. A complete connection would fill logs,
//! and MySQL blocks a host after a hundred of them.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use model::condition::{Cause, Condition};
use nix::sys::socket::{MsgFlags, recv, setsockopt, sockopt};
use os::task::spawn_blocking;
use socket2::{Domain, Socket, Type};

/// Long enough for one lost packet.
const LIMIT: Duration = Duration::from_secs(2);

/// Whether a unit's port accepts connections. Its own machine also looks why not.
pub(crate) async fn check_endpoint(address: SocketAddr) -> Condition {
    on_thread(move || match knock(address) {
        Ok(()) => Condition::passed(),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => explain_refusal(address),
        Err(error) => describe(&error),
    })
    .await
}

/// Whether packets reach a port, and the port is free. Without a listener, the machine refuses the connection.
pub(crate) async fn check_path(address: SocketAddr) -> Condition {
    on_thread(move || match knock(address) {
        Ok(()) => Condition::caused_by(Cause::PortTaken),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Condition::passed(),
        Err(error) => describe(&error),
    })
    .await
}

/// Runs a check on a blocking thread. The reset must not wait for other tasks, because the kernel
/// completes the handshake after 200 ms.
async fn on_thread(check: impl FnOnce() -> Condition + Send + 'static) -> Condition {
    spawn_blocking(check).await.unwrap_or_default()
}

/// Probes a port. Without quick ACKs, the kernel delays the last packet of the handshake. With a
/// linger time of zero, closing the socket sends a reset instead.
fn knock(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_tcp_quickack(false)?;
    socket.set_linger(Some(Duration::ZERO))?;
    match address {
        SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4RecvErr, &true)?,
        SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvErr, &true)?,
    }
    let connected = socket.connect_timeout(&address.into(), LIMIT);
    // a firewall's "reject" gives the same error as a free port, but leaves an ICMP message in this queue
    if connected.is_err()
        && recv(
            socket.as_raw_fd(),
            &mut [0],
            MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT,
        )
        .is_ok()
    {
        return Err(ErrorKind::HostUnreachable.into());
    }
    connected
}

fn describe(error: &io::Error) -> Condition {
    use ErrorKind::{HostUnreachable, NetworkUnreachable, PermissionDenied, TimedOut};
    match error.kind() {
        // one reason for all, as a firewall limits how often it answers
        TimedOut | HostUnreachable | NetworkUnreachable | PermissionDenied => {
            Condition::failed("no connection")
        }
        _ => Condition::unknown(error.to_string()),
    }
}

fn explain_refusal(address: SocketAddr) -> Condition {
    if !is_own(address) {
        return Condition::caused_by(Cause::Refused);
    }
    let port = address.port();
    let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    match loopback
        .into_iter()
        .find(|ip| knock((*ip, port).into()).is_ok())
    {
        // the program may have begun to listen meanwhile
        Some(_) if knock(address).is_ok() => Condition::passed(),
        Some(ip) => Condition::failed(format!(
            "it listens at {ip}; let its program listen on all addresses"
        )),
        None if has_udp_socket(port) => Condition::unknown("it uses UDP"),
        None => Condition::caused_by(Cause::Refused),
    }
}

/// Whether the address is this machine's: only then can it be the source of packets. This sends nothing.
pub(crate) fn is_own(address: SocketAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind((address.ip(), 0))?;
        socket.connect(address)?;
        socket.local_addr()
    };
    source().is_ok()
}

fn has_udp_socket(port: u16) -> bool {
    let suffix = format!(":{port:04X}");
    let has_port = |line: &str| {
        line.split_whitespace()
            .nth(1)
            .is_some_and(|local| local.ends_with(&suffix))
    };
    let mut tables = ["/proc/net/udp", "/proc/net/udp6"]
        .into_iter()
        .flat_map(std::fs::read_to_string);
    tables.any(|table| table.lines().any(has_port))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_program_on_the_loopback_address_is_named() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        assert!(check_endpoint(address).await.is_true());
        let other = SocketAddr::from(([127, 0, 80, 2], address.port()));
        assert!(
            check_endpoint(other)
                .await
                .reason
                .starts_with("it listens at 127.0.0.1")
        );
        assert!(check_path(other).await.is_true());
        assert_eq!(check_path(address).await.cause(), Cause::PortTaken);
        Ok(())
    }
}
