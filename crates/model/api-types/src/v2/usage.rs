//! Memory and processor time of units, as `GET /fleet/v2/usage` returns them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What the selected units use at this moment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Usage {
    /// The units that have processes, by name and machine.
    pub units: Vec<UnitUsage>,
    /// Why the units of a machine are missing, by machine ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

/// What a unit uses on a machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct UnitUsage {
    /// The name of the unit.
    pub unit: String,
    /// The machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The memory of all its processes.
    pub memory_bytes: u64,
    /// The processor time since the unit was started.
    pub cpu_microseconds: u64,
}
