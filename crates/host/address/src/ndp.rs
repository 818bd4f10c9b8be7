//! Neighbour Discovery, for IPv6: RFC 4861.

use std::io::{self, Read};
use std::net::{Ipv6Addr, SocketAddrV6};
use std::time::Duration;

use os::readable::Readable;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::time::{Instant, sleep};

use crate::mac::Mac;

const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// The message replaces what its receivers know.
const OVERRIDE: u8 = 0x20;
const SOURCE_LINK_ADDRESS: u8 = 1;
const TARGET_LINK_ADDRESS: u8 = 2;
/// Receivers ignore messages that a router may have forwarded.
const HOP_LIMIT: u32 = 255;
/// The kernel verifies a new address within two seconds.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(3);
const SOURCE_CHECK_PAUSE: Duration = Duration::from_millis(50);

/// A socket for these messages on one interface.
pub(crate) struct NdpSocket {
    socket: Socket,
    readable: Readable,
    interface: u32,
    mac: Mac,
}

impl NdpSocket {
    pub(crate) fn open(interface: u32, mac: Mac) -> io::Result<NdpSocket> {
        let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
        socket.set_nonblocking(true)?;
        socket.set_multicast_hops_v6(HOP_LIMIT)?;
        socket.set_multicast_loop_v6(false)?;
        socket.set_multicast_if_v6(interface)?;
        Ok(NdpSocket {
            readable: Readable::new(&socket)?,
            socket,
            interface,
            mac,
        })
    }

    /// Asks who has an address. Waits for an interface that has just come up to verify its own address,
    /// from which the question is sent.
    pub(crate) async fn ask(&self, ip: Ipv6Addr) -> io::Result<()> {
        // ask the solicited-node multicast group, which ends in the last three bytes of the address
        let [.., a, b, c] = ip.octets();
        let [high, low] = [0xff00 | u16::from(a), u16::from_be_bytes([b, c])];
        let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, high, low);
        let message = message(SOLICITATION, 0, ip, SOURCE_LINK_ADDRESS, self.mac);
        let deadline = Instant::now() + SOURCE_TIMEOUT;
        loop {
            match self.send(&message, group) {
                Err(error) if error.kind() != io::ErrorKind::AddrNotAvailable => return Err(error),
                Err(_) if Instant::now() < deadline => sleep(SOURCE_CHECK_PAUSE).await,
                Err(_) => return Err(io::Error::other("the interface has no IPv6 address")),
                Ok(()) => return Ok(()),
            }
        }
    }

    /// Announces that this machine has the address.
    pub(crate) fn announce(&self, ip: Ipv6Addr) -> io::Result<()> {
        let message = message(ADVERTISEMENT, OVERRIDE, ip, TARGET_LINK_ADDRESS, self.mac);
        self.send(&message, ALL_NODES)
    }

    /// Waits for the advertisement of a machine that has the address, and returns its MAC address.
    pub(crate) async fn user(&self, ip: Ipv6Addr) -> io::Result<Mac> {
        loop {
            let mut buffer = [0; 1500];
            let length = self.readable.read(|| (&self.socket).read(&mut buffer));
            let length = length.await?;
            if let Some(mac) = advertised_by(&buffer[..length], ip) {
                return Ok(mac);
            }
        }
    }

    fn send(&self, message: &[u8], to: Ipv6Addr) -> io::Result<()> {
        let to = SocketAddrV6::new(to, 0, 0, self.interface);
        self.socket.send_to(message, &to.into()).map(drop)
    }
}

/// Builds a message about `ip`: a header of 8 bytes, the address (16), and one option with `mac`
/// (8). The kernel adds the checksum.
fn message(kind: u8, flags: u8, ip: Ipv6Addr, option: u8, mac: Mac) -> Vec<u8> {
    let mut message = vec![kind, 0, 0, 0, flags, 0, 0, 0];
    message.extend(ip.octets());
    message.extend([option, 1]);
    message.extend(mac);
    message
}

/// Returns the MAC address in an advertisement of this address; all zeros if it has none.
fn advertised_by(message: &[u8], ip: Ipv6Addr) -> Option<Mac> {
    let is_about = message.first() == Some(&ADVERTISEMENT) && message.get(8..24)? == ip.octets();
    let option = message.get(24..32);
    let option = option.filter(|option| option[0] == TARGET_LINK_ADDRESS);
    let mac = option.and_then(|option| option[2..].try_into().ok());
    is_about.then_some(mac.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertisement_names_its_sender() {
        let ip = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 0x50);
        let mac = [2, 0, 0, 0, 0, 1];
        let advertisement = message(ADVERTISEMENT, OVERRIDE, ip, TARGET_LINK_ADDRESS, mac);
        assert_eq!(advertised_by(&advertisement, ip), Some(mac));
        assert_eq!(advertised_by(&advertisement[..24], ip), Some([0; 6]));
        assert_eq!(advertised_by(&advertisement, ALL_NODES), None);
        let solicitation = message(SOLICITATION, 0, ip, SOURCE_LINK_ADDRESS, mac);
        assert_eq!(advertised_by(&solicitation, ip), None);
    }
}
