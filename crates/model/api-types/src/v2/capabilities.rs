//! What a daemon and its cluster can do, as numbers of [`model::protocol`].

use model::{Cluster, Protocols};
use serde::{Deserialize, Serialize};

use super::MachineSummary;

/// The release that has added each protocol. Protocol 0 is the API of fleet 1.0.
const RELEASES: [(u32, &str); 8] = [
    (1, "1.0"),
    (2, "1.1"),
    (3, "1.2"),
    (4, "1.3"),
    (5, "1.4"),
    (6, "1.5"),
    (7, "1.6"),
    (8, "1.7"),
];

/// The response of `GET /fleet/v2/capabilities`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct Capabilities {
    /// The latest protocol of the daemon that answers.
    pub protocol: u32,
    /// The latest protocol that this daemon and all registered machines support.
    pub cluster_protocol: u32,
    /// A machine with the earliest release.
    #[serde(rename = "oldestMachineID")]
    pub oldest_machine_id: String,
    /// The version of fleetd on that machine.
    pub oldest_version: String,
}

/// A request needs a later release than the server or another machine runs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unsupported(pub String);

impl Unsupported {
    /// `feature` needs a server with `protocol`.
    pub fn by_server(protocol: u32, feature: &str) -> Self {
        Unsupported(match RELEASES[1..].iter().find(|(it, _)| *it == protocol) {
            Some((_, release)) => format!("{feature} needs fleetd {release}.0 on the server"),
            None => "this command needs API v2, which this server does not support".to_owned(),
        })
    }
}

impl Capabilities {
    /// What this release can do with the machines of `cluster`.
    pub fn of(cluster: &Cluster) -> Self {
        let machines = cluster.machines.values();
        let oldest = machines
            .map(|it| (it.protocols.latest, it.id.as_str(), &*it.version))
            .min();
        Capabilities::new(Protocols::SUPPORTED.latest, oldest)
    }

    /// Derives the capabilities from version numbers, for a daemon before 1.4.0. If a proxy hides
    /// the version of the server, that of the oldest machine counts.
    pub fn of_versions(server: Option<&str>, machines: &[MachineSummary]) -> Self {
        let oldest = machines
            .iter()
            .filter_map(|it| Some((protocol_of(&it.version)?, &*it.machine_id, &*it.version)))
            .min();
        let protocol = server
            .and_then(protocol_of)
            .or(oldest.map(|(protocol, ..)| protocol));
        Capabilities::new(protocol.unwrap_or(Protocols::FIRST.latest), oldest)
    }

    /// Combines the server's protocol with the protocol, ID and version of the oldest machine.
    fn new(protocol: u32, oldest: Option<(u32, &str, &str)>) -> Self {
        let (of_machine, id, version) = oldest.unwrap_or((protocol, "", ""));
        Capabilities {
            protocol,
            cluster_protocol: protocol.min(of_machine),
            oldest_machine_id: id.to_owned(),
            oldest_version: version.to_owned(),
        }
    }

    /// Whether the whole cluster supports what `protocol` has added.
    pub fn has(&self, protocol: u32) -> bool {
        protocol <= self.cluster_protocol
    }

    /// Refuses `feature` unless the whole cluster supports `protocol`.
    ///
    /// # Errors
    /// Names the machine to upgrade.
    pub fn require(&self, protocol: u32, feature: &str) -> Result<(), Unsupported> {
        self.require_of_server(protocol, feature)?;
        if self.has(protocol) {
            return Ok(());
        }
        Err(Unsupported(format!(
            "{feature} cannot be used before all machines are upgraded: machine {:.8} runs fleetd {}; \
             upgrade it first",
            self.oldest_machine_id, self.oldest_version
        )))
    }

    /// Refuses `feature` unless the daemon that answers supports `protocol`.
    ///
    /// # Errors
    /// Names the necessary release.
    pub fn require_of_server(&self, protocol: u32, feature: &str) -> Result<(), Unsupported> {
        if protocol > self.protocol {
            return Err(Unsupported::by_server(protocol, feature));
        }
        Ok(())
    }
}

fn protocol_of(version: &str) -> Option<u32> {
    let found = RELEASES
        .iter()
        .find(|(_, release)| version.starts_with(&format!("{release}.")));
    found.map(|(protocol, _)| *protocol)
}

#[cfg(test)]
mod tests {
    use model::protocol::{CANARIES, DATA_STEPS, DEPLOYMENTS};

    use super::*;

    fn released(server: Option<&str>, versions: &[&str]) -> Capabilities {
        let machines = versions
            .iter()
            .zip(1..)
            .map(|(version, number)| MachineSummary {
                machine_id: format!("m{number}"),
                version: (*version).to_owned(),
                ..MachineSummary::default()
            });
        Capabilities::of_versions(server, &Vec::from_iter(machines))
    }

    #[test]
    fn the_latest_protocol_has_a_release() {
        assert_eq!(
            RELEASES.last().map(|(protocol, _)| *protocol),
            Some(Protocols::SUPPORTED.latest)
        );
    }

    #[test]
    fn the_oldest_machine_that_is_on_limits_the_cluster() {
        let mixed = released(Some("1.3.0"), &["", "1.2.1", "1.3.0", "1.10.0"]);
        assert!(mixed.has(DEPLOYMENTS) && mixed.require_of_server(CANARIES, "x").is_ok());
        let refusal = |protocol| {
            mixed
                .require(protocol, "x")
                .err()
                .map(|unsupported| unsupported.0)
                .unwrap_or_default()
        };
        assert!(refusal(CANARIES).ends_with("machine m2 runs fleetd 1.2.1; upgrade it first"));
        assert_eq!(refusal(DATA_STEPS), "x needs fleetd 1.4.0 on the server");
    }

    #[test]
    fn a_server_behind_a_proxy_counts_as_the_oldest_machine() {
        assert_eq!(released(None, &["1.3.0", "1.2.0"]).protocol, DEPLOYMENTS);
    }
}
