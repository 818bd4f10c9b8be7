//! Rented machines: the lab's namespace routes between them and an outside host, as the internet
//! would. The "public" addresses are those for documentation, and exist only in the lab.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::Command;
use std::str::FromStr;

use anyhow::Result;
use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize};

use crate::address::machine_address;
use crate::shell;

/// How a machine is connected. The addresses are those of `m1`; its uplink is `host0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Uplink {
    /// 203.0.113.11/32, with the router as its only neighbor.
    Public,
    /// The same, and 10.99.0.11/16 on `host1`, in a network that is not routed.
    Private,
    /// 192.168.1.2/24, which is translated from and to 203.0.113.11.
    OneToOne,
    /// 192.168.1.2/24. Its connections come from random ports of 203.0.113.11; none gets in.
    Nat,
    /// 2001:db8:0:1::2/64, and no IPv4.
    Ipv6,
}

impl FromStr for Uplink {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        Self::deserialize(StrDeserializer::new(name))
    }
}

/// The place of one machine at the router.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RouterPort {
    pub(crate) uplink: Uplink,
    /// The machine's number, up to 240.
    pub(crate) number: u8,
}

impl RouterPort {
    /// The address that other machines see.
    pub(crate) fn public_address(self) -> IpAddr {
        match self.uplink {
            Uplink::Ipv6 => Ipv6Addr::new(0x2001, 0xdb8, 0, self.number.into(), 0, 0, 0, 2).into(),
            _ => Ipv4Addr::new(203, 0, 113, self.number.saturating_add(10)).into(),
        }
    }

    /// Creates the machine's namespace, and connects it to the namespace `router`.
    pub(crate) fn connect(self, router: &str) -> Result<()> {
        let (number, public) = (self.number, self.public_address());
        let (uplink, private) = (self.uplink, machine_address(number.into()));
        run(
            router,
            &format!("machine {uplink:?} {number} {public} {private}"),
        )
    }
}

/// Makes a namespace a router, and connects the outside host to it.
pub(crate) fn create(router: &str) -> Result<()> {
    run(router, "router")
}

fn run(router: &str, call: &str) -> Result<()> {
    let mut script = Command::new("sh");
    script.args(["-euc", include_str!("router.sh"), "router.sh", router]);
    shell::read(script.args(call.split(' '))).map(drop)
}
