//! When timers elapse next, as `GET /fleet/v2/timers` returns it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The selected timers that wait for a time.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Timers {
    /// The timers, the next one first.
    pub timers: Vec<Timer>,
    /// Why the timers of a machine are missing, by machine ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

/// A timer on a machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Timer {
    /// When it elapses next, in milliseconds since the Unix epoch.
    pub next: u64,
    /// The name of the timer.
    pub unit: String,
    /// The machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
}
