//! The address at which other machines reach this one. It may change while fleetd runs.

use address::{AddressFiles, Interfaces};

use super::access_list::join_port;

/// The address at which other machines reach this one, with its name and zone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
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
    /// Tell which addresses of this machine belong to units, and move with them.
    pub unit_addresses: AddressFiles,
}

impl OwnAddress {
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

    /// Whether this machine has an address, and not for a unit. If the kernel does not tell, nothing
    /// is taken to have changed.
    pub fn is_own(&self, address: &str) -> bool {
        address.parse().is_ok_and(|ip| {
            let interfaces = Interfaces::read(&self.unit_addresses).ok();
            interfaces.is_none_or(|interfaces| interfaces.is_own(ip))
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
