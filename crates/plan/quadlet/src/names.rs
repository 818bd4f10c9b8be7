//! Decides whether a container resolves the cluster's DNS names.
//!
//! Such a container sends its queries to the *relay*, a DNS server on its machine. The relay
//! answers for `fleet.internal`, and forwards all other queries.

use std::net::IpAddr;

use crate::{Quadlet, QuadletKind};

/// The name servers of the containers in a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameServers {
    /// The relay forwards queries to these servers, or to the machine's if the list is empty.
    Relayed(Vec<IpAddr>),
    /// The containers cannot reach the relay, or their servers are not known before the start.
    Direct,
}

impl NameServers {
    pub(crate) fn of_network(quadlet: &Quadlet) -> NameServers {
        match quadlet.value("Driver") {
            _ if quadlet.kind() != QuadletKind::Network => NameServers::Relayed(Vec::new()),
            Some("macvlan" | "ipvlan") => NameServers::Direct,
            _ => NameServers::of_addresses(quadlet.values("DNS")),
        }
    }

    /// Parses the servers. Any word that is not an IP address, such as `direct`, gives `Direct`.
    fn of_addresses<'a>(words: impl IntoIterator<Item = &'a str>) -> NameServers {
        let addresses: Result<_, _> = words.into_iter().map(str::parse).collect();
        addresses.map_or(NameServers::Direct, NameServers::Relayed)
    }

    /// Reads what [`to_word`](Self::to_word) has returned.
    pub(crate) fn parse(word: &str) -> NameServers {
        let list = word.strip_prefix("dns=").unwrap_or_default();
        NameServers::of_addresses(list.split_terminator(','))
    }

    /// Returns a word for `QuadletUses=`; none for the machine's servers.
    pub(crate) fn to_word(&self) -> Option<String> {
        let list = match self {
            NameServers::Relayed(servers) if servers.is_empty() => return None,
            NameServers::Relayed(servers) => servers.iter().map(IpAddr::to_string).collect(),
            NameServers::Direct => vec!["direct".to_owned()],
        };
        Some(format!("dns={}", list.join(",")))
    }
}

impl Quadlet {
    /// Returns the servers to which the relay forwards the queries of this container or pod. An
    /// empty list stands for the machine's servers. `None` if it does not use the relay.
    pub fn relayed_servers(&self) -> Option<Vec<IpAddr>> {
        if !model::names::are_requested(&self.file) || !self.has_own_resolv_conf() {
            return None;
        }
        let mut servers = Vec::new();
        for used in self.uses() {
            match used.name_servers {
                NameServers::Relayed(own) => servers.extend(own),
                NameServers::Direct => return None,
            }
        }
        Some(servers)
    }

    /// Whether the container or pod has its own resolv.conf, and its author has chosen no servers.
    fn has_own_resolv_conf(&self) -> bool {
        let is_shared =
            |it: &&str| *it == "none" || it.starts_with("container:") || it.ends_with(".container");
        let has_own_network = match self.kind() {
            QuadletKind::Container => {
                self.pod().is_none() && !self.networks().iter().any(is_shared)
            }
            kind => kind == QuadletKind::Pod,
        };
        let arguments = self.words("PodmanArgs");
        let mut options = arguments.iter().filter_map(|it| it.split('=').next());
        has_own_network && self.value("DNS").is_none() && !options.any(|it| it == "--dns")
    }
}
