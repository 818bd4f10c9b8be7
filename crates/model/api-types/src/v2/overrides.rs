//! Drop-ins of machines that override unit files, as `GET /fleet/v2/overrides` returns them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The overrides of the selected units at this moment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Overrides {
    /// The drop-ins, by unit and machine.
    pub overrides: Vec<Override>,
    /// Why the drop-ins of a machine are missing, by machine ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

/// A machine's own drop-in that sets options which the cluster's unit file sets, too.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Override {
    /// The name of the unit.
    pub unit: String,
    /// The machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The address of the machine.
    #[serde(rename = "primaryIP")]
    pub primary_ip: String,
    /// The path of the drop-in.
    pub path: String,
    /// The names of the options, without their values: those may be secret.
    pub options: Vec<String>,
}
