//! Finds the local user at the other end of a connection on the loopback interface.

use std::fs;
use std::net::{IpAddr, SocketAddr};

/// The kernel's list of sockets. TCP has no equivalent of `SO_PEERCRED`.
const SOCKETS: &str = "/proc/net/tcp";
/// How often the list is read. It can skip a socket if others are closed meanwhile.
const ATTEMPTS: usize = 3;
/// The state of an open connection. A socket that its program has closed is listed as root's.
const ESTABLISHED: &str = "01";

/// The ID of a local user; `None` if the system does not reveal it.
pub(crate) type User = Option<u32>;

/// The user of this process, as [`user_of`] would report it.
pub(crate) fn this_user() -> User {
    fs::File::open(SOCKETS)
        .ok()
        .map(|_| nix::unistd::geteuid().as_raw())
}

/// The owner of the socket that is connected from `peer` to `local`.
pub(super) fn user_of(peer: SocketAddr, local: SocketAddr) -> User {
    let wanted = [&*notation(peer)?, &*notation(local)?, ESTABLISHED];
    let owner = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // fields 1 to 3 are the socket's own address, its remote address and its state; 7 is the
        // UID
        (fields.get(1..4)? == wanted).then_some(fields.get(7)?.parse().ok()?)
    };
    (0..ATTEMPTS).find_map(|_| fs::read_to_string(SOCKETS).ok()?.lines().find_map(owner))
}

/// Writes an address as the list does. On x86, `127.0.0.1:80` is `0100007F:0050`.
fn notation(address: SocketAddr) -> Option<String> {
    let IpAddr::V4(ip) = address.ip() else {
        return None;
    };
    Some(format!(
        "{:08X}:{:04X}",
        u32::from_ne_bytes(ip.octets()),
        address.port()
    ))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_connection_has_a_user() -> std::io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let local = listener.local_addr()?;
        let connection = TcpStream::connect(local)?;
        let (_accepted, peer) = listener.accept()?;
        assert_eq!(user_of(peer, local), Some(nix::unistd::geteuid().as_raw()));
        connection.shutdown(std::net::Shutdown::Both)?;
        assert_eq!(user_of(peer, local), None);
        Ok(())
    }
}
