//! The servers that a service may reach: `IPAddressAllow=` and `IPAddressDeny=` of
//! systemd.resource-control(5).

use std::net::IpAddr;

use model::address::IpNetwork;
use serde::{Deserialize, Serialize};

/// The lists of a service and of its slices. systemd combines them all.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AddressFilter {
    allowed: Vec<Network>,
    denied: Vec<Network>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Network(IpAddr, u8);

impl AddressFilter {
    /// Adds the values that one unit has for the two options. An empty value resets its list.
    pub fn add<'a>(
        &mut self,
        allowed: impl IntoIterator<Item = &'a str>,
        denied: impl IntoIterator<Item = &'a str>,
    ) {
        self.allowed.extend(parse_list(allowed));
        self.denied.extend(parse_list(denied));
    }

    /// Whether `IPAddressDeny=` lists any network.
    pub fn denies_any(&self) -> bool {
        !self.denied.is_empty()
    }

    /// Whether the service may exchange packets with an address. `IPAddressAllow=` wins over
    /// `IPAddressDeny=`, and an address in neither list is permitted.
    pub fn permits(&self, ip: IpAddr) -> bool {
        let has = |list: &[Network]| list.iter().any(|network| network.contains(ip));
        has(&self.allowed) || !has(&self.denied)
    }
}

/// Returns the networks in the values after the last empty one. Like systemd, it skips invalid
/// words.
fn parse_list<'a>(values: impl IntoIterator<Item = &'a str>) -> Vec<Network> {
    let values = Vec::from_iter(values);
    let effective = values.rsplit(|value| value.trim().is_empty()).next();
    let words = effective.unwrap_or_default().iter();
    let words = words.flat_map(|value| value.split_whitespace());
    let networks = words.flat_map(|word| {
        match word {
            "any" => "0.0.0.0/0 ::/0",
            "localhost" => "127.0.0.0/8 ::1",
            "link-local" => "169.254.0.0/16 fe80::/64",
            "multicast" => "224.0.0.0/4 ff00::/8",
            network => network,
        }
        .split(' ')
    });
    networks.filter_map(Network::parse).collect()
}

impl Network {
    fn parse(text: &str) -> Option<Network> {
        let (ip, prefix) = text.split_once('/').unzip();
        let ip = ip.unwrap_or(text).parse().ok()?;
        let width = IpNetwork::host(ip).prefix;
        let prefix = prefix.map_or(Some(width), |prefix| prefix.parse().ok())?;
        (prefix <= width).then_some(Network(ip, prefix))
    }

    fn contains(self, ip: IpAddr) -> bool {
        let Network(own, prefix) = self;
        IpNetwork { ip: own, prefix }.contains(ip)
    }
}
