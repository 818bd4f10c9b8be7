//! Addresses that follow units: with `Address=`, the machine that runs a unit has an IP address.
//!
//! An address is fenced by the machine's lease even if its unit is not, with the same claims as units
//! with `Fence=yes` ([`fence`](crate::fence)). A machine claims an address before it adds it. The kernel
//! deletes the address when the lease ends, without the help of any process. The leader deletes the
//! claim of a lost machine [a second later](gone_after), and another machine can claim the address.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::clock::MAX_CLOCK_DRIFT;

mod conflicts;
mod interface;

pub use conflicts::{
    AddressConflict, MachineAddresses, MachineMetadata, conflict_with_machine, conflict_with_unit,
};

/// How late the kernel may notice the end of an address's lifetime.
const DELETION_DELAY: Duration = Duration::from_millis(500);

/// The longest name of a network interface.
const MAX_INTERFACE_NAME: usize = 15;

/// The template of the services that add addresses. The instance is the address.
pub const ADDRESS_SERVICE: &str = "fleet-address@.service";

/// An IP network: an address of it, and the length of its prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IpNetwork {
    /// An address of the network.
    pub ip: IpAddr,
    /// The length of the prefix in bits.
    pub prefix: u8,
}

/// The networks of a machine by the name of the interface.
pub type Networks = BTreeMap<String, Vec<IpNetwork>>;

/// A value of `Address=`, such as `10.0.0.50/24 eth1`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UnitAddress {
    /// The address, and the prefix of its network.
    pub network: IpNetwork,
    /// The interface that gets the address; by default the one in its network.
    pub interface: Option<String>,
}

/// A text that is no network or no address of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected {EXPECTED}")]
pub struct AddressError;

/// What `Address=` accepts.
pub const EXPECTED: &str =
    "an address of a machine with the prefix of its network, such as 10.0.0.50/24";

impl IpNetwork {
    /// The network that has only this address.
    pub fn host(ip: IpAddr) -> IpNetwork {
        let prefix = if ip.is_ipv4() { 32 } else { 128 };
        IpNetwork { ip, prefix }
    }

    /// Whether the network has only one address.
    pub fn is_host(&self) -> bool {
        *self == IpNetwork::host(self.ip)
    }

    /// Whether the networks have an address in common.
    pub fn overlaps(&self, other: &IpNetwork) -> bool {
        self.contains(other.ip) || other.contains(self.ip)
    }

    /// Whether an address is in the network.
    pub fn contains(&self, ip: IpAddr) -> bool {
        ip.is_ipv4() == self.ip.is_ipv4() && first_address(ip, self.prefix) == self.first_address()
    }

    /// The address with which the network begins.
    pub fn first_address(&self) -> IpAddr {
        first_address(self.ip, self.prefix)
    }

    /// The last address of the network, which is the broadcast address in IPv4.
    pub fn last_address(&self) -> IpAddr {
        match self.ip {
            IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() | !v4_mask(self.prefix)).into(),
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() | !v6_mask(self.prefix)).into(),
        }
    }
}

/// Whether an address is outside of all ranges for private and local use.
pub fn is_public(ip: IpAddr) -> bool {
    let is_private = match ip {
        // providers and VPNs use 100.64.0.0/10 internally: RFC 6598
        IpAddr::V4(v4) => {
            v4.is_private()
                || v4.is_link_local()
                || first_address(ip, 10) == Ipv4Addr::new(100, 64, 0, 0)
        }
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local(),
    };
    !is_private && !ip.is_loopback() && !ip.is_unspecified()
}

fn first_address(ip: IpAddr, prefix: u8) -> IpAddr {
    match ip {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() & v4_mask(prefix)).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & v6_mask(prefix)).into(),
    }
}

fn v4_mask(prefix: u8) -> u32 {
    u32::MAX
        .checked_shl(32_u32.saturating_sub(prefix.into()))
        .unwrap_or(0)
}

fn v6_mask(prefix: u8) -> u128 {
    u128::MAX
        .checked_shl(128_u32.saturating_sub(prefix.into()))
        .unwrap_or(0)
}

unitfile::serde_as_text!(IpNetwork);

impl FromStr for IpNetwork {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (ip, prefix) = text.split_once('/').ok_or(AddressError)?;
        let ip: IpAddr = ip.parse().map_err(|_| AddressError)?;
        let is_number = !prefix.is_empty() && prefix.bytes().all(|byte| byte.is_ascii_digit());
        let prefix = prefix.parse().map_err(|_| AddressError)?;
        if is_number && prefix <= IpNetwork::host(ip).prefix {
            Ok(IpNetwork { ip, prefix })
        } else {
            Err(AddressError)
        }
    }
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.prefix)
    }
}

impl UnitAddress {
    /// The address itself.
    pub fn ip(&self) -> IpAddr {
        self.network.ip
    }
}

impl FromStr for UnitAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let mut words = text.split_whitespace();
        let network: IpNetwork = words.next().ok_or(AddressError)?.parse()?;
        let interface = words.next().map(str::to_owned);
        let is_interface = |name: &String| {
            let is_allowed = |c: char| c.is_ascii_graphic() && !"/%:\"'".contains(c);
            name.len() <= MAX_INTERFACE_NAME && name.chars().all(is_allowed) && name != "."
        };
        let is_valid = words.next().is_none()
            && interface.as_ref().is_none_or(is_interface)
            && can_belong_to_a_machine(&network);
        if is_valid {
            Ok(UnitAddress { network, interface })
        } else {
            Err(AddressError)
        }
    }
}

/// Whether an address is an ordinary unicast address: 10.0.0.50/24 is, but the two ends of its
/// network, 10.0.0.0/24 and 10.0.0.255/24, are not.
fn can_belong_to_a_machine(network: &IpNetwork) -> bool {
    let ip = network.ip;
    // networks of one or two addresses have no broadcast address
    let is_reserved = match ip {
        IpAddr::V4(v4) => {
            let ends = [network.first_address(), network.last_address()];
            v4.is_link_local() || v4.is_broadcast() || (network.prefix < 31 && ends.contains(&ip))
        }
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some(),
    };
    network.prefix > 0
        && !(is_reserved || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
}

impl fmt::Display for UnitAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.network)?;
        self.interface
            .iter()
            .try_for_each(|interface| write!(f, " {interface}"))
    }
}

impl TryFrom<String> for UnitAddress {
    type Error = AddressError;

    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}

impl From<UnitAddress> for String {
    fn from(address: UnitAddress) -> String {
        address.to_string()
    }
}

/// The service that adds an address to a machine. Its name also identifies the claim of the address.
pub fn address_service(ip: IpAddr) -> Option<UnitName> {
    UnitName::parse(&ADDRESS_SERVICE.replace('@', &format!("@{ip}"))).ok()
}

/// The address that a service with this name adds.
pub fn address_of_service(service: &UnitName) -> Option<IpAddr> {
    let template = service.template()?;
    let address = service.instance()?.parse().ok()?;
    (template.as_str() == ADDRESS_SERVICE).then_some(address)
}

/// How long after the machine's lease has expired an address must have been deleted. `ttl` is the
/// duration of the lease.
pub fn gone_after(ttl: Duration) -> Duration {
    DELETION_DELAY.saturating_add(ttl / 100 * MAX_CLOCK_DRIFT)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn address(text: &str) -> UnitAddress {
        text.parse().unwrap()
    }

    #[test]
    fn addresses_have_a_prefix_and_may_have_an_interface() {
        for text in [
            "10.0.0.50/24",
            "10.0.0.50/32 eth1",
            "fd00::50/64 br-lan.7",
            "10.0.0.0/31",
        ] {
            assert_eq!(address(text).to_string(), text);
        }
        for text in [
            "",
            "10.0.0.50",
            "10.0.0.50/33",
            "10.0.0.50/+4",
            "10.0.0.50/24 eth0 eth1",
            "10.0.0.50/24 a/b",
            "10.0.0.0/24",
            "10.0.0.255/24",
            "127.0.0.1/8",
            "224.0.0.18/24",
            "0.0.0.0/0",
            "fe80::1/64",
            "::1/128",
            "::ffff:10.0.0.1/120",
            "web.example.com/24",
            "10.0.0.%i/24",
        ] {
            assert_eq!(text.parse::<UnitAddress>(), Err(AddressError), "{text}");
        }
    }

    #[test]
    fn interface_is_the_named_one_or_the_one_in_the_smallest_network() {
        let networks = |text: &str| vec![text.parse().unwrap()];
        let networks = Networks::from([
            ("eth0".to_owned(), networks("10.0.0.7/8")),
            ("eth1".to_owned(), networks("10.0.0.8/24")),
            ("eth2".to_owned(), Vec::new()),
            ("eth3".to_owned(), networks("fd00::7/64")),
        ]);
        for (text, expected) in [
            ("10.0.0.50/24", Some("eth1")),
            ("10.0.0.50/32", Some("eth1")),
            ("10.1.0.50/24", Some("eth0")),
            ("10.0.0.50/24 eth2", Some("eth2")),
            ("10.0.0.50/24 eth9", None),
            ("192.168.0.50/24", None),
            ("fd00::50/64", Some("eth3")),
            ("fd01::50/64", None),
        ] {
            let interface = address(text).interface_in(&networks, &Networks::new());
            assert_eq!(interface.ok(), expected, "{text}");
        }
    }

    #[test]
    fn service_is_named_after_the_address() {
        for ip in ["10.0.0.50", "fd00::50"] {
            let ip = ip.parse().unwrap();
            assert_eq!(address_of_service(&address_service(ip).unwrap()), Some(ip));
        }
        let other = UnitName::parse("web@10.0.0.50.service").unwrap();
        assert_eq!(address_of_service(&other), None);
    }

    /// The record of a claim rounds up to whole seconds.
    #[test]
    fn address_moves_a_second_after_the_lease_has_expired() {
        assert!(gone_after(Duration::from_secs(9)) < Duration::from_secs(1));
        assert!(gone_after(Duration::from_secs(100)) >= Duration::from_millis(1500));
    }
}
