//! The commands with which a machine admits others.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The program that manages a machine's firewall.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Firewall {
    /// ufw is enabled.
    Ufw,
    /// `firewalld.service` runs.
    Firewalld,
    /// `nftables.service` has loaded its rules.
    Nftables,
    /// None of them, or the machine has not answered.
    #[serde(other)]
    Unknown,
}

impl Firewall {
    /// Says how to let `machine` admit all packets from `sources`. Single ports would not do,
    /// because the ports of units change.
    pub(crate) fn remedy(self, machine: &str, sources: &BTreeSet<IpAddr>) -> String {
        let each = |separator, text: fn(&IpAddr) -> String| {
            Vec::from_iter(sources.iter().map(text)).join(separator)
        };
        match self {
            Firewall::Ufw => format!(
                "On {machine}, run: for a in {}; do ufw allow from $a; ufw route allow from $a; done",
                each(" ", IpAddr::to_string)
            ),
            Firewall::Firewalld => format!(
                "On {machine}, run: firewall-cmd --permanent --zone=trusted {} && firewall-cmd --reload",
                each(" ", |ip| format!("--add-source={ip}"))
            ),
            Firewall::Nftables => format!(
                "On {machine}, add the same to nftables.conf, and run: {}",
                each("; ", |ip| {
                    let family = if ip.is_ipv4() { "ip" } else { "ip6" };
                    format!("nft insert rule inet filter input {family} saddr {ip} accept")
                })
            ),
            Firewall::Unknown => format!(
                "Admit TCP and UDP from {} in the firewalls of {machine} and of its provider",
                each(", ", IpAddr::to_string)
            ),
        }
    }
}
