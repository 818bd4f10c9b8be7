//! What a daemon and its cluster can do, as numbers of [`model::protocol`].

use model::{Cluster, Protocols};
use serde::{Deserialize, Serialize};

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

impl Capabilities {
    /// What this release can do with the machines of `cluster`.
    pub fn of(cluster: &Cluster) -> Self {
        let machines = cluster.machines.values();
        let protocol = Protocols::SUPPORTED.latest;
        let (of_machine, id, version) = machines
            .map(|it| (it.protocols.latest, it.id.as_str(), &*it.version))
            .min()
            .unwrap_or((protocol, "", ""));
        Capabilities {
            protocol,
            cluster_protocol: protocol.min(of_machine),
            oldest_machine_id: id.to_owned(),
            oldest_version: version.to_owned(),
        }
    }

    /// Refuses `feature` unless the whole cluster supports `protocol`.
    ///
    /// # Errors
    /// Names the machine to upgrade.
    pub fn require(&self, protocol: u32, feature: &str) -> Result<(), Unsupported> {
        if protocol > self.protocol {
            return Err(Unsupported(format!(
                "{feature} needs a later release of fleetd on the server"
            )));
        }
        if protocol <= self.cluster_protocol {
            return Ok(());
        }
        Err(Unsupported(format!(
            "{feature} cannot be used before all machines are upgraded: machine {:.8} runs fleetd {}; \
             upgrade it first",
            self.oldest_machine_id, self.oldest_version
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_and_the_oldest_machine_limit_the_cluster() {
        let mixed = Capabilities {
            protocol: 9,
            cluster_protocol: 8,
            oldest_machine_id: "m2".to_owned(),
            oldest_version: "1.7.0".to_owned(),
        };
        let refusal = |protocol| {
            mixed
                .require(protocol, "x")
                .err()
                .map(|it| it.0)
                .unwrap_or_default()
        };
        assert_eq!(refusal(8), "");
        assert!(refusal(9).ends_with("machine m2 runs fleetd 1.7.0; upgrade it first"));
        assert_eq!(
            refusal(10),
            "x needs a later release of fleetd on the server"
        );
    }
}
