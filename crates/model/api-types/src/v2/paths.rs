//! The paths between the machines: which addresses they use, and what is blocked.

use std::net::SocketAddr;

use model::address::IpNetwork;
use serde::{Deserialize, Serialize};

/// Selects which of its addresses each machine announces to the other machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PreferredNetwork {
    /// The network that contains these addresses, such as `10.0.0.0/24`. With `null`, each machine
    /// uses the address of its default route.
    pub network: Option<IpNetwork>,
}

/// What the machines have found when they connected to each other.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct PathCheck {
    /// The number of paths from one machine to another that were tried.
    pub paths: usize,
    /// What is blocked, or could not be tried.
    pub problems: Vec<PathProblem>,
    /// The ports of units that answer on a public address.
    pub public_ports: Vec<OpenPort>,
}

/// Something that keeps machines from reaching one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PathProblem {
    /// What does not work.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
}

/// A TCP port of a unit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenPort {
    /// The unit.
    pub unit: String,
    /// The name of its machine.
    pub machine: String,
    /// Where it answers.
    pub address: SocketAddr,
}
