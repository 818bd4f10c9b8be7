//! Which ports of a unit the cluster's network closes: `Port=`, `PublishPort=` and `PublicPort=`.
//!
//! A port in `Port=` or `PublishPort=` is *declared*. It is *private*, and closed to the outside,
//! unless it is *public* by `PublicPort=80`. `PublicPort=5432@10.8.0.0/24` makes a port *limited*:
//! private, but open to that network. A *closed* network also closes the undeclared ports of units.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use unitfile::{UnitFile, UnitName};

use super::PortRange;
use super::options::{PORT, PUBLIC_PORT};
use super::port::{AutoPorts, Port};
use super::section::Section;
use crate::address::IpNetwork;

/// The ports of one unit, or of all units of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Exposure {
    declared: BTreeSet<u16>,
    public: BTreeSet<u16>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    limited: BTreeMap<IpNetwork, BTreeSet<u16>>,
    /// The ports that are public for one unit, and private for another. They are in neither
    /// `public()` nor `private()`, so only a closed network closes them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    contested: BTreeSet<u16>,
}

impl Exposure {
    /// Reads the ports of a unit whose machine has `chosen` the automatic ones.
    pub fn of(unit: &UnitName, file: &UnitFile, chosen: &AutoPorts) -> Exposure {
        let section = Section {
            file,
            unit: Some(unit),
        };
        let mut ports =
            Vec::from_iter(section.values(PORT).filter_map(|value| Port::parse(&value)));
        ports.extend(chosen.iter().map(|(name, &number)| Port {
            number,
            name: auto_name(name).to_owned(),
        }));
        let mut exposure = Exposure::default();
        exposure
            .declared
            .extend(ports.iter().map(|port| port.number));
        for kind in ["Container", "Pod", "Kube"] {
            if file.has_section(kind) {
                let mappings = mappings(&crate::expanded(unit, file), kind);
                exposure.declared.extend(
                    mappings
                        .iter()
                        .filter_map(|mapping| published(mapping))
                        .flatten(),
                );
            }
        }
        for (port, networks) in public_words(&section)
            .iter()
            .filter_map(|word| split_networks(word))
        {
            let named = ports
                .iter()
                .filter(|declared| declared.name == port)
                .map(|declared| declared.number);
            let numbers = Vec::from_iter(named.chain(PortRange::parse(port).into_iter().flatten()));
            if networks.is_empty() {
                exposure.public.extend(&numbers);
            }
            for network in networks {
                exposure.declared.extend(&numbers);
                exposure
                    .limited
                    .entry(network)
                    .or_default()
                    .extend(&numbers);
            }
        }
        exposure
    }

    /// Adds the ports of another unit.
    pub fn add(&mut self, other: Exposure) {
        let contested = |one: &Exposure, another: &Exposure| {
            Vec::from_iter(one.private().filter(|port| another.public.contains(port)))
        };
        let found = [contested(self, &other), contested(&other, self)];
        self.contested
            .extend(found.into_iter().flatten().chain(other.contested));
        self.declared.extend(other.declared);
        self.public.extend(other.public);
        for (network, ports) in other.limited {
            self.limited.entry(network).or_default().extend(ports);
        }
    }

    /// A port that both units listen on.
    pub fn common_port(&self, other: &Exposure) -> Option<u16> {
        self.declared.intersection(&other.declared).next().copied()
    }

    /// The ports that a closed network opens to everyone: no unit has them as private ones.
    pub fn public(&self) -> impl Iterator<Item = u16> {
        self.public.difference(&self.contested).copied()
    }

    /// The ports that are open to certain networks.
    pub fn limited(&self) -> &BTreeMap<IpNetwork, BTreeSet<u16>> {
        &self.limited
    }

    /// The declared ports that no unit opens to everyone. Every active network closes them.
    pub fn private(&self) -> impl Iterator<Item = u16> {
        self.declared.difference(&self.public).copied()
    }
}

/// Returns a word of `PublicPort=` with an unknown port or a malformed network.
pub(super) fn unknown_public_port(section: &Section<'_>) -> Option<String> {
    let name = |port: String| port.split(':').next().map(str::to_owned);
    let names = BTreeSet::from_iter(section.values(PORT).filter_map(name));
    let is_valid = |word: &str| {
        split_networks(word)
            .is_some_and(|(port, _)| PortRange::parse(port).is_some() || names.contains(port))
    };
    public_words(section)
        .into_iter()
        .find(|word| !word.contains('%') && !is_valid(word))
}

/// Splits `PORT[@NETWORK,...]`.
fn split_networks(word: &str) -> Option<(&str, Vec<IpNetwork>)> {
    let Some((port, list)) = word.split_once('@') else {
        return Some((word, Vec::new()));
    };
    let parse = |text: &str| {
        let network = text
            .parse()
            .ok()
            .or_else(|| text.parse().ok().map(IpNetwork::host))?;
        Some(IpNetwork {
            ip: network.first_address(),
            ..network
        })
    };
    Some((port, list.split(',').map(parse).collect::<Option<_>>()?))
}

/// The name by which `PublicPort=` refers to an automatic port.
fn auto_name(name: &str) -> &str {
    if name.is_empty() { "auto" } else { name }
}

/// Returns the words of `PublicPort=`. An empty value discards the earlier ones.
fn public_words(section: &Section<'_>) -> Vec<String> {
    let lines = Vec::from_iter(section.values(PUBLIC_PORT));
    let valid = lines.iter().rev().take_while(|line| !line.is_empty());
    valid
        .flat_map(|line| line.split_whitespace())
        .map(str::to_owned)
        .collect()
}

/// The values that podman gets for `--publish`.
fn mappings(file: &UnitFile, kind: &str) -> Vec<String> {
    let mut all = Vec::from_iter(file.values(kind, "PublishPort").map(str::to_owned));
    let mut arguments = file
        .values(kind, "PodmanArgs")
        .flat_map(crate::files::words);
    while let Some(word) = arguments.next() {
        match word.strip_prefix("--publish").or(word.strip_prefix("-p")) {
            Some("") => all.extend(arguments.next()),
            value => all.extend(value.map(|value| value.trim_start_matches('=').to_owned())),
        }
    }
    all
}

/// The machine's ports in `[[ADDRESS:]PORTS:]PORTS`, unless the address is a loopback address.
/// For example, `8080:80` gives 8080, while `80` and `127.0.0.1:8080:80` give none.
fn published(value: &str) -> Option<PortRange> {
    let mut fields = value.trim_matches(['"', ' ']).rsplitn(3, ':').skip(1);
    let ports = PortRange::parse(fields.next()?)?;
    let is_local = fields
        .next()
        .is_some_and(|address| address.starts_with("127.") || address == "[::1]");
    (!is_local).then_some(ports)
}
