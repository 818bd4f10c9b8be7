//! The protocol of the records: which releases of fleetd work in one cluster.
//!
//! During an upgrade, machines of two releases read each other's records. Each machine registers the
//! protocols that it supports. What a later protocol adds is used when all machines support it.
//!
//! | protocol | since | adds |
//! |---|---|---|
//! | 1 | 1.0.0 | |
//! | 2 | 1.1.0 | requests to start a launched unit again; templates on the machines that need them; addresses of units |
//! | 3 | 1.2.0 | deployments; restarts and reloads as rollouts; health checks; files of units; Quadlets; reboots; a new CA |
//! | 4 | 1.3.0 | operations, and deadlines of drains; canaries; volumes; namespaces and `Port=auto`; `MinReady=` |
//! | 5 | 1.4.0 | numbered operations; backups and restores as steps of deployments; `VolumeVerify=`; the network; the vault |
//! | 6 | 1.5.0 | a return to data that was set aside; `VolumeKeepReplacedSec=`; conditions; the closed network; the table of the front |
//! | 7 | 1.6.0 | replicas that have left before their holder; the writes that a failover may have lost; checks of sites; moves of units that share a volume without `VolumeMode=`; the table of the names; blue-green updates; options of sites; `NameCheck=` |
//! | 8 | 1.7.0 | the servers of machines, and those that are superseded; `DomainBalance=strict-local`; changes of single variables; strict clusters; builds on machines |
//!
//! Raise the latest protocol with each addition to the records that an earlier release must not ignore.

use serde::{Deserialize, Serialize};

/// The protocols that a machine supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u32, u32)", into = "(u32, u32)")]
pub struct Protocols {
    /// The earliest one.
    pub earliest: u32,
    /// The latest one.
    pub latest: u32,
}

impl Protocols {
    /// The protocols of this release. Any constant with the highest number can stand for `latest`.
    pub const SUPPORTED: Protocols = Protocols {
        earliest: 1,
        latest: SUPERSEDED,
    };

    /// The protocols of fleetd 1.0.0, which registers none.
    pub const FIRST: Protocols = Protocols {
        earliest: 1,
        latest: 1,
    };

    /// Whether machines with these protocols can work together.
    pub fn overlap(self, other: Protocols) -> bool {
        self.earliest <= other.latest && other.earliest <= self.latest
    }

    /// Whether the machine supports what `protocol` has added.
    pub fn include(self, protocol: u32) -> bool {
        protocol <= self.latest
    }
}

impl Default for Protocols {
    fn default() -> Self {
        Protocols::FIRST
    }
}

impl From<(u32, u32)> for Protocols {
    fn from((earliest, latest): (u32, u32)) -> Self {
        Protocols { earliest, latest }
    }
}

impl From<Protocols> for (u32, u32) {
    fn from(protocols: Protocols) -> Self {
        (protocols.earliest, protocols.latest)
    }
}

/// The protocol that has added [`start_request`](crate::UnitRecord::start_request).
pub const START_AGAIN: u32 = 2;

/// The protocol that has added templates to the schedules of machines.
pub const TEMPLATES: u32 = 2;

/// The protocol that has added deployments. An earlier leader would not carry them out.
pub const DEPLOYMENTS: u32 = 3;

/// The protocol that has added [orders](crate::order), and rollouts that restart or reload units.
pub const ORDERS: u32 = 3;

/// The protocol that has added rollouts with more than
/// [`MAX_LISTED_TARGETS`](crate::rollout::MAX_LISTED_TARGETS) targets.
pub const LARGE_ROLLOUTS: u32 = 3;

/// The protocol that has added [`RolloutProgress`](crate::rollout::RolloutProgress). Earlier
/// releases would ignore those records, and see an outdated rollout.
pub const ROLLOUT_PROGRESS: u32 = 3;

/// The protocol that has added `Files=`. Earlier releases would run such a unit without its files.
pub const FILES: u32 = 3;

/// The protocol that has added Quadlets. Earlier releases would give their sources to systemd.
pub const QUADLETS: u32 = 3;

/// The protocol that has added reboots. An earlier leader would not carry them out.
pub const REBOOTS: u32 = 3;

/// The protocol that has added the replacement of the CA. Earlier releases would keep the old one.
pub const CA_REPLACEMENT: u32 = 3;

/// The protocol that has added patterns and priorities to requests for journals. Earlier releases would
/// send all entries.
pub const JOURNAL_FILTERS: u32 = 4;

/// The protocol that has added [operations](crate::operation) and the deadline of a drain. An earlier
/// leader would ignore both.
pub const OPERATIONS: u32 = 4;

/// The protocol that has added canaries. An earlier leader would update all instances.
pub const CANARIES: u32 = 4;

/// The protocol of `VolumeMode=follow` and `replicate`.
pub const VOLUMES: u32 = 4;

/// The protocol that has added [namespaces](crate::namespace) and `Port=NAME:auto`. Earlier releases
/// would run such a unit with the names of another namespace, or without its port.
pub const NAMESPACES: u32 = 4;

/// The protocol that has added the [steps](crate::deployment::DataStep) of deployments. An earlier
/// leader would skip them.
pub const DATA_STEPS: u32 = 5;

/// The protocol that has added `VolumeVerify=`. An earlier leader would not place such a unit.
pub const VOLUME_VERIFY: u32 = 5;

/// The protocol that has added operations of all kinds, with numbers. An earlier leader would not end
/// them.
pub const NUMBERED_OPERATIONS: u32 = 5;

/// The protocol that has added the [network](crate::network). Earlier releases would stay outside.
pub const NETWORK: u32 = 5;

/// The protocol that has added the vault, with the front and the alarms. An earlier leader would neither
/// renew certificates nor send alarms.
pub const VAULT: u32 = 5;

/// The protocol that has added users who are limited to namespaces. Earlier releases do not admit them.
pub const LIMITED_USERS: u32 = 5;

/// The protocol that has added the choice of the front's ports. An earlier release would take 80 and 443.
pub const FRONT_PORTS: u32 = 6;

/// The protocol that has added the return to data that was set aside. In such a step of a deployment, an
/// earlier release would restore a backup.
pub const SET_ASIDE: u32 = 6;

/// The protocol that has added [conditions](crate::condition). Earlier releases would log their records as
/// malformed.
pub const CONDITIONS: u32 = 6;

/// The protocol that has added the closed network, and the time of the network's latest change. Earlier
/// releases would leave undeclared ports open.
pub const CLOSED_NETWORK: u32 = 6;

/// The protocol that has added the table of the front. Earlier releases would log its records as malformed.
pub const FRONT_TABLE: u32 = 6;

/// The protocol from which on the API runs all admission checks. With an earlier one, fleetctl runs
/// some of them itself.
pub const JUDGMENT: u32 = 6;

/// The protocol that has added [departed replicas](crate::volume::VolumeRecord::departed). An earlier
/// holder would never let them count again.
pub const DEPARTED_REPLICAS: u32 = 7;

/// The protocol that has added the record of [lost writes](crate::volume::VolumeRecord::lost_writes).
pub const LOST_WRITES: u32 = 7;

/// The protocol that has added the [checks of sites](crate::condition::SiteCheck). Earlier releases
/// cannot carry them out.
pub const SITE_CHECKS: u32 = 7;

/// The protocol with which a unit waits for a volume whose `VolumeMode=` only another unit names. Earlier
/// releases might start it before the data has arrived.
pub const SHARED_VOLUMES: u32 = 7;

/// The protocol that has added the [table of the names](crate::names::table).
pub const NAMES_TABLE: u32 = 7;

/// The protocol that has added the access logs and error pages of single sites.
pub const SITE_OPTIONS: u32 = 7;

/// The protocol that has added the records of [superseded](crate::superseded) copies. Earlier releases
/// would log them as malformed.
pub const SUPERSEDED: u32 = 8;

/// The protocol that has added `DomainBalance=strict-local`. Earlier fronts would not serve the domain.
pub const STRICT_LOCAL: u32 = 8;

/// The protocol that has added changes of single variables. An `apply` through an earlier release would
/// discard them.
pub const VARIABLES: u32 = 8;

/// The protocol that has added strict clusters. Earlier releases would carry out what others refuse.
pub const STRICT_CLUSTER: u32 = 8;

/// The protocol that has added builds of images on machines.
pub const BUILDS: u32 = 8;

/// The protocol that has added the renewal of a user's certificate.
pub const USER_RENEWAL: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_work_together_if_they_have_a_common_protocol() {
        let protocols = |earliest, latest| Protocols { earliest, latest };
        assert!(Protocols::SUPPORTED.overlap(Protocols::FIRST));
        assert!(protocols(1, 3).overlap(protocols(3, 4)));
        assert!(!protocols(1, 2).overlap(protocols(3, 4)));
        assert!(!protocols(3, 4).overlap(protocols(1, 2)));
    }
}
