//! The protocol of the records: which releases of fleetd work in one cluster.
//!
//! During an upgrade, machines of two releases read each other's records. Each machine registers the
//! protocols that it supports, and joins only machines with which it has one in common.
//!
//! Releases 1.7.0 and 2.0.0 have protocol 8. Protocols 1 to 7 are those of 1.0.0 to 1.6.0.
//!
//! For an addition to the records that the previous release must not ignore, raise the latest protocol
//! and give it a constant here. Use the addition only if
//! [`Cluster::machine_without`](crate::Cluster::machine_without) finds no machine.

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
    /// The protocols of this release.
    pub const SUPPORTED: Protocols = Protocols {
        earliest: 8,
        latest: 8,
    };

    /// The protocols of a stored record without that field, as fleetd 1.0.0 has written it.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_work_together_if_they_have_a_common_protocol() {
        let protocols = |earliest, latest| Protocols { earliest, latest };
        assert!(Protocols::SUPPORTED.overlap(protocols(1, 8)));
        assert!(!Protocols::SUPPORTED.overlap(protocols(1, 7)));
        assert!(protocols(1, 3).overlap(protocols(3, 4)));
        assert!(!protocols(1, 2).overlap(protocols(3, 4)));
        assert!(!protocols(3, 4).overlap(protocols(1, 2)));
    }
}
