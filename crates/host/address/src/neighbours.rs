//! The other machines in the network of an address.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::time::sleep;

use crate::arp::ArpSocket;
use crate::interfaces::Interface;
use crate::mac::Mac;
use crate::ndp::NdpSocket;

/// How often to ask for another user of the address.
const QUESTIONS: u32 = 3;
/// How long to wait for the answer to each question.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(50);

/// Asks and tells the machines on one interface about one address.
pub(crate) struct Neighbours {
    protocol: Protocol,
    /// Another interface of this machine may be in the same network.
    own_macs: Vec<Mac>,
}

enum Protocol {
    Arp(ArpSocket, Ipv4Addr),
    Ndp(NdpSocket, Ipv6Addr),
    /// A tunnel has no neighbours.
    None,
}

impl Neighbours {
    pub(crate) fn open(ip: IpAddr, interface: &Interface, own_macs: Vec<Mac>) -> io::Result<Self> {
        let protocol = match (interface.link.zip(interface.mac()), ip) {
            (Some((link, mac)), IpAddr::V4(ip)) => Protocol::Arp(ArpSocket::open(&link, mac)?, ip),
            (Some((_, mac)), IpAddr::V6(ip)) => {
                Protocol::Ndp(NdpSocket::open(interface.index, mac)?, ip)
            }
            (None, _) => Protocol::None,
        };
        Ok(Neighbours { protocol, own_macs })
    }

    /// Asks for the address, and returns the MAC address of another machine that has it.
    pub(crate) async fn find_user(&self) -> io::Result<Option<Mac>> {
        let questions = async {
            for _ in 0..QUESTIONS {
                match &self.protocol {
                    Protocol::Arp(socket, ip) => socket.ask(*ip)?,
                    Protocol::Ndp(socket, ip) => socket.ask(*ip).await?,
                    Protocol::None => break,
                }
                sleep(ANSWER_TIMEOUT).await;
            }
            io::Result::Ok(None)
        };
        tokio::select! {
            biased;
            mac = self.other_user() => mac.map(Some),
            asked = questions => asked,
        }
    }

    /// Waits for a packet of another machine that has the address, and returns its MAC address.
    pub(crate) async fn other_user(&self) -> io::Result<Mac> {
        loop {
            let mac = match &self.protocol {
                Protocol::Arp(socket, ip) => socket.user(*ip).await?,
                Protocol::Ndp(socket, ip) => socket.user(*ip).await?,
                Protocol::None => std::future::pending().await,
            };
            if !self.own_macs.contains(&mac) {
                return Ok(mac);
            }
        }
    }

    /// Tells the other machines that this one has the address now.
    pub(crate) fn announce(&self) -> io::Result<()> {
        match &self.protocol {
            Protocol::Arp(socket, ip) => socket.announce(*ip),
            Protocol::Ndp(socket, ip) => socket.announce(*ip),
            Protocol::None => Ok(()),
        }
    }
}
