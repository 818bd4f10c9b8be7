//! Whether a container gets the cluster's names, and which servers it has for all others.

use std::net::IpAddr;

use crate::{Quadlet, QuadletKind};

/// The name servers of the containers in a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameServers {
    /// The machine's relay can ask these in their place. Without any, they are the machine's.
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
    /// Returns the servers for other names if a stored container or pod sends its queries to the relay.
    /// An empty list stands for the machine's.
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

    /// Whether podman writes a resolv.conf for it, with servers that it has not chosen.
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
