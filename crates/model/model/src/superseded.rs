//! The records with which machines end their connections to superseded copies of units.
//!
//! A machine that loses its power closes no connection. A client that waits for an answer would wait
//! until TCP gives up, which takes between 15 minutes and forever. So:
//!
//! 1. Each machine records its [`Servers`], without a lease.
//! 2. When that boot of the machine is no longer registered, the leader lists [`Measure`]s. The crate
//!    `scheduler` has the rules.
//! 3. Each machine carries out the newly listed measures. See the crate `connections`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::MachineId;
use crate::encoding::{is_default, millis};

/// The name of an empty [`Absence`] that says that all machines can read [`Servers`], so that they may
/// write them. No machine ID contains `@`.
pub const SUPPORTED: &str = "@supported";

/// A machine and the ID of one of its boots.
pub type Boot = (MachineId, String);

/// The record `servers/<machine>/<boot>`: where the units of a machine accept TCP connections.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Servers {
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
    /// Whether the machine has registered again, in any boot. `since` is then the time of that.
    #[serde(skip_serializing_if = "is_default")]
    pub has_ended: bool,
    /// The addresses of the machine that another machine has had since.
    #[serde(skip_serializing_if = "is_default")]
    pub shared_addresses: BTreeSet<IpAddr>,
    /// The units whose names other copies had too when the absence began, as replicas do.
    #[serde(skip_serializing_if = "is_default")]
    pub shared_names: BTreeSet<UnitName>,
    /// What the machines are to do.
    pub measures: BTreeSet<Measure>,
}

/// What a machine does with some of its TCP connections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Measure {
    /// It ends those to a socket of a superseded copy.
    End(SocketAddr, UnitName),
    /// It does so unless the socket accepts a new connection.
    EndIfUnreachable(SocketAddr, UnitName),
    /// It makes those to an address send a packet. The kernel that has the address now resets the
    /// connections that it does not know, and the others are not affected.
    Probe(IpAddr),
    /// It probes all of them.
    ProbeAll,
}

/// Returns the name of a boot's [`Absence`].
pub fn entry_name((machine, boot): &Boot) -> String {
    format!("{machine}/{boot}")
}
