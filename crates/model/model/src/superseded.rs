//! The records with which machines end their connections to superseded copies of units.
//!
//! A machine that loses its power closes no connection. A client that waits for an answer would wait
//! until TCP gives up, which takes between 15 minutes and forever. So:
//!
//! 1. Each machine records its [`Servers`], without a lease.
//! 2. When that boot of the machine is no longer registered, the leader lists the [`Peer`]s that are
//!    superseded for good. The crate `scheduler` has the rules.
//! 3. Each machine ends its connections to a newly listed peer, once. See the crate `connections`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::MachineId;
use crate::encoding::{is_default, millis, optional_millis};

/// The name of an empty [`Absence`] that says that all machines can read [`Servers`], so that they may
/// write them. No machine ID contains `@`.
pub const SUPPORTED: &str = "@supported";

/// A machine and the ID of one of its boots.
pub type Boot = (MachineId, String);

/// The record `servers/<machine>/<boot>`: where the units of a machine accept TCP connections.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Servers {
    /// When the boot began, since the Unix epoch.
    #[serde(with = "millis")]
    pub booted: Duration,
    /// Whether the machine sets `agent_ttl`, and so gets no plain unit back after a loss.
    #[serde(skip_serializing_if = "is_default")]
    pub sets_ttl: bool,
    /// The addresses of the machine.
    pub addresses: BTreeSet<IpAddr>,
    /// The addresses that it has for units (`Address=`).
    #[serde(skip_serializing_if = "is_default")]
    pub floating: BTreeSet<IpAddr>,
    /// The units that listen.
    #[serde(skip_serializing_if = "is_default")]
    pub units: BTreeMap<UnitName, Server>,
}

/// A unit that listens on a machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    /// Its listening sockets.
    pub sockets: BTreeSet<SocketAddr>,
    /// The names whose `NameCheck=` it passes.
    #[serde(skip_serializing_if = "is_default")]
    pub names: BTreeSet<String>,
}

/// The record `superseded/<machine>/<boot>`: what has become of the servers of a boot that is no longer
/// registered.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Absence {
    /// When the leader noticed it, since the Unix epoch.
    #[serde(with = "millis")]
    pub since: Duration,
    /// When the next boot of the machine began, once that is known.
    #[serde(with = "optional_millis", skip_serializing_if = "is_default")]
    pub next_boot: Option<Duration>,
    /// The peers of the superseded units.
    pub peers: BTreeSet<Peer>,
}

/// The far end of the connections to a superseded copy of a unit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// The unit.
    pub unit: UnitName,
    /// The address.
    pub ip: IpAddr,
    /// The port; none for an address that belongs to the unit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub port: Option<u16>,
    /// If the address is in use again: the time, since the Unix epoch, after which only the new user
    /// of the address can have sent anything.
    #[serde(with = "optional_millis", default, skip_serializing_if = "is_default")]
    pub reused_since: Option<Duration>,
}

impl Peer {
    /// Whether a connection to `remote` leads to the superseded copy. `last_heard` is the time at which
    /// the connection has last received a packet; none while it is being opened.
    pub fn is_behind(&self, remote: SocketAddr, last_heard: Option<Duration>) -> bool {
        let is_old = |reuse| last_heard.is_some_and(|heard| heard < reuse);
        remote.ip() == self.ip
            && self.port.is_none_or(|port| port == remote.port())
            && self.reused_since.is_none_or(is_old)
    }
}

/// Returns the name of a boot's [`Absence`].
pub fn entry_name((machine, boot): &Boot) -> String {
    format!("{machine}/{boot}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn connections_to_the_next_user_of_an_address_are_spared() {
        let at = |seconds| Some(Duration::from_secs(seconds));
        let remote: SocketAddr = "10.0.0.1:5432".parse().unwrap();
        let mut peer = Peer {
            unit: "db.service".parse().unwrap(),
            ip: remote.ip(),
            port: Some(5432),
            reused_since: None,
        };
        assert!(peer.is_behind(remote, at(200)) && peer.is_behind(remote, None));
        for other in ["10.0.0.1:22", "10.0.0.2:5432"] {
            assert!(!peer.is_behind(other.parse().unwrap(), at(1)));
        }
        peer.reused_since = at(100);
        assert!(peer.is_behind(remote, at(99)));
        assert!(!peer.is_behind(remote, at(101)) && !peer.is_behind(remote, None));
    }
}
