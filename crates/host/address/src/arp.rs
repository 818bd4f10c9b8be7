//! The Address Resolution Protocol, for IPv4: RFC 826 and RFC 5227.

use std::io::{self, Read};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;

use nix::libc;
use nix::sys::socket::{LinkAddr, bind};
use os::readable::Readable;
use socket2::{Domain, Protocol, Socket, Type};

use crate::mac::Mac;

const BROADCAST: Mac = [0xff; 6];
/// The beginning of a packet about IPv4 on Ethernet, after the Ethernet header.
const PACKET_TYPE: [u8; 6] = [0, 1, 8, 0, 6, 4];
/// The last field of the Ethernet header, which says that an ARP packet follows.
const ETHER_TYPE: [u8; 2] = [8, 6];
const REQUEST: u8 = 1;
const REPLY: u8 = 2;

/// A packet that asks for or tells the MAC address of an IP address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Packet {
    operation: u8,
    sender: (Mac, Ipv4Addr),
    target: (Mac, Ipv4Addr),
}

impl Packet {
    fn to_frame(self) -> Vec<u8> {
        let address = |(mac, ip): (Mac, Ipv4Addr)| [&mac[..], &ip.octets()].concat();
        let (sender_mac, _) = self.sender;
        let ethernet = [&BROADCAST[..], &sender_mac, &ETHER_TYPE].concat();
        let operation = [0, self.operation];
        [
            ethernet,
            PACKET_TYPE.to_vec(),
            operation.to_vec(),
            address(self.sender),
            address(self.target),
        ]
        .concat()
    }

    /// Reads the packet after the 14 bytes of the Ethernet header. It consists of [`PACKET_TYPE`]
    /// (6 bytes), the operation (2), the sender (10) and the target (10).
    fn parse(frame: &[u8]) -> Option<Packet> {
        let packet = frame.get(14..42)?;
        let address = |at: usize| {
            let mac: Mac = packet[at..at + 6].try_into().ok()?;
            let ip: [u8; 4] = packet[at + 6..at + 10].try_into().ok()?;
            Some((mac, Ipv4Addr::from(ip)))
        };
        let is_known = packet.starts_with(&PACKET_TYPE) && packet[6] == 0;
        is_known.then_some(Packet {
            operation: packet[7],
            sender: address(8)?,
            target: address(18)?,
        })
    }
}

/// A socket for these packets on one interface.
pub(crate) struct ArpSocket {
    socket: Socket,
    readable: Readable,
    mac: Mac,
}

impl ArpSocket {
    pub(crate) fn open(link: &LinkAddr, mac: Mac) -> io::Result<ArpSocket> {
        let protocol = (libc::ETH_P_ARP as u16).to_be();
        let protocol = Protocol::from(i32::from(protocol));
        let socket = Socket::new(Domain::PACKET, Type::RAW, Some(protocol))?;
        socket.set_nonblocking(true)?;
        bind(socket.as_raw_fd(), link)?;
        Ok(ArpSocket {
            readable: Readable::new(&socket)?,
            socket,
            mac,
        })
    }

    /// Asks who has an address, without claiming it.
    pub(crate) fn ask(&self, ip: Ipv4Addr) -> io::Result<()> {
        self.send(Packet {
            operation: REQUEST,
            sender: (self.mac, Ipv4Addr::UNSPECIFIED),
            target: ([0; 6], ip),
        })
    }

    /// Announces that this machine has the address, as a request and as a reply: some switches and
    /// routers accept only one of them.
    pub(crate) fn announce(&self, ip: Ipv4Addr) -> io::Result<()> {
        let sender = (self.mac, ip);
        self.send(Packet {
            operation: REQUEST,
            sender,
            target: ([0; 6], ip),
        })?;
        self.send(Packet {
            operation: REPLY,
            sender,
            target: (BROADCAST, ip),
        })
    }

    /// Waits for a packet of a machine that has the address, and returns its MAC address.
    pub(crate) async fn user(&self, ip: Ipv4Addr) -> io::Result<Mac> {
        loop {
            let mut frame = [0; 128];
            let length = self.readable.read(|| (&self.socket).read(&mut frame));
            let length = length.await?;
            let packet = Packet::parse(&frame[..length]);
            if let Some((sender_mac, sender_ip)) = packet.map(|packet| packet.sender)
                && sender_ip == ip
            {
                return Ok(sender_mac);
            }
        }
    }

    fn send(&self, packet: Packet) -> io::Result<()> {
        self.socket.send(&packet.to_frame()).map(drop)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn packet_is_read_as_it_was_written() {
        let packet = Packet {
            operation: REPLY,
            sender: ([2, 0, 0, 0, 0, 1], Ipv4Addr::new(10, 0, 0, 50)),
            target: (BROADCAST, Ipv4Addr::new(10, 0, 0, 51)),
        };
        let frame = packet.to_frame();
        assert_eq!(frame.len(), 42);
        assert_eq!(frame[12..22], [8, 6, 0, 1, 8, 0, 6, 4, 0, 2]);
        assert_eq!(Packet::parse(&frame), Some(packet));
        assert_eq!(Packet::parse(&frame[..41]), None);
    }
}
