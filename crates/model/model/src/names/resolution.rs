//! The answer for a DNS name, as `GET /fleet/v2/names/NAME` returns it.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// What the machines answer for a name, and why.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Resolution {
    /// The name with its domain; empty for a unit that has no name.
    pub name: String,
    /// The A and AAAA records.
    pub addresses: Vec<IpAddr>,
    /// The SRV records, as `HOST:PORT`.
    pub ports: Vec<String>,
    /// Why the name has these records, in one line.
    pub reason: String,
    /// The units that have the name.
    pub units: Vec<NamedUnit>,
}

/// A unit on one machine, and whether an answer includes it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct NamedUnit {
    /// The name of the unit.
    pub unit: String,
    /// The machine that has it; empty if none has.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Whether the answer includes it.
    pub listed: bool,
    /// Why it does or does not.
    pub reason: String,
}
