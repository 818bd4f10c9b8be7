//! The address at which other machines reach this one. It may change while fleetd runs.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::access_list::join_port;

/// Asks the machine for its present addresses, without those that belong to units and move with them.
/// The answer is `None` if the kernel does not tell.
#[derive(Clone)]
pub struct AddressReader(pub Arc<dyn Fn() -> Option<BTreeSet<IpAddr>> + Send + Sync>);

impl Default for AddressReader {
    fn default() -> Self {
        AddressReader(Arc::new(|| None))
    }
}

impl fmt::Debug for AddressReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AddressReader")
    }
}

/// The address at which other machines reach this one, with its name and zone.
#[derive(Debug, Clone, Default)]
pub struct OwnAddress {
    /// The option `public_ip`; empty if it is not set.
    pub configured: String,
    /// The address with which this machine has reached other members, or that of the interface with
    /// the default route; empty if unknown.
    pub detected: String,
    /// The port of the cluster.
    pub port: u16,
    /// The name of this machine; empty if unknown.
    pub hostname: String,
    /// The value of the metadata key `store_zone_key`; empty if the machine has none.
    pub zone: String,
    /// Tells which addresses the machine has.
    pub reader: AddressReader,
}

impl OwnAddress {
    /// Whether both give the other members the same address, name and zone.
    pub fn publishes_same_as(&self, other: &OwnAddress) -> bool {
        self.configured == other.configured
            && self.detected == other.detected
            && self.port == other.port
            && self.hostname == other.hostname
            && self.zone == other.zone
    }

    /// The address to publish, as `host:port`.
    pub fn host_and_port(&self, published: &str) -> String {
        join_port(&self.choose(published), self.port)
    }

    /// Chooses the address to publish. `published` is the one that other members currently use. If
    /// the machine still has it, it stays: the interface with the default route may be one that
    /// other machines cannot reach.
    pub fn choose(&self, published: &str) -> String {
        if !self.configured.is_empty() {
            self.configured.clone()
        } else if self.is_own(published) || self.detected.is_empty() {
            published.to_owned()
        } else {
            self.detected.clone()
        }
    }

    /// Whether `address` belongs to this machine itself, rather than to one of its units. If the
    /// kernel does not list the addresses, any IP address counts, so that the published one stays.
    pub fn is_own(&self, address: &str) -> bool {
        address.parse().is_ok_and(|ip: IpAddr| {
            ip.is_loopback() || self.reader.0().is_none_or(|own| own.contains(&ip))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(configured: &str, detected: &str, published: &str) -> String {
        let address = OwnAddress {
            configured: configured.to_owned(),
            detected: detected.to_owned(),
            port: 7443,
            reader: AddressReader(Arc::new(|| Some(BTreeSet::new()))),
            ..OwnAddress::default()
        };
        address.choose(published)
    }

    #[test]
    fn published_address_stays_while_the_machine_has_it() {
        assert_eq!(choose("", "192.0.2.1", "127.0.0.1"), "127.0.0.1");
        assert_eq!(choose("", "192.0.2.1", "192.0.2.9"), "192.0.2.1");
        assert_eq!(choose("", "192.0.2.1", ""), "192.0.2.1");
        assert_eq!(choose("", "", "192.0.2.9"), "192.0.2.9");
        assert_eq!(choose("192.0.2.7", "192.0.2.1", "127.0.0.1"), "192.0.2.7");
    }
}
