//! Moves that the scheduler would make: `fleetctl what-if` and `fleetctl rebalance`.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::v1;

/// The changes to the cluster to simulate.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SimulationRequest {
    /// IDs of machines that are lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lose: Vec<String>,
    /// IDs of machines that are drained.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drain: Vec<String>,
    /// Whether the drain also moves units with `Sticky=yes`.
    #[serde(skip_serializing_if = "Not::not")]
    pub sticky: bool,
    /// The number of machines to add.
    pub add: u32,
    /// The ID of the machine whose capacity and metadata the added machines have.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub like: String,
    /// Units that are submitted or replaced, each as in a `PUT` request of API v1.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<v1::Unit>,
}

impl SimulationRequest {
    /// The maximum number of machines to add.
    pub const MAX_ADDED_MACHINES: u32 = 10_000;
}

/// What the scheduler would do after the simulated changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Simulation {
    /// Units that would be placed, moved or evicted, ordered by name.
    pub moves: Vec<PlannedMove>,
    /// Units that would be pending, each with the reason.
    pub pending: BTreeMap<String, String>,
    /// The pending units that are already pending now.
    pub already_pending: Vec<String>,
    /// Why the store would lose its majority; empty if it would not. The other results then apply
    /// only once the store has a majority again.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub outage: String,
    /// The data that the lost machines would take with them, one line for each volume.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub data_at_risk: Vec<String>,
    /// Why units would not work on the machines to which they would move.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<super::Problem>,
    /// Units that would stay assigned to a lost machine for a time, ordered by machine and name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<RetainedUnit>,
    /// Units that would stay on a drained machine, each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub drain_blocked: BTreeMap<String, String>,
}

/// A unit that would stay assigned to a lost machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct RetainedUnit {
    /// The name of the unit.
    pub unit: String,
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// After how many seconds the unit would be moved. None if it would stay until the machine
    /// returns or is forgotten.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<u64>,
    /// The option or event that keeps the unit assigned.
    pub reason: String,
}

/// The moves that would balance the load of the machines.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Rebalance {
    /// The moves, in the order in which to make them.
    pub moves: Vec<PlannedMove>,
    /// The load of the least and of the most loaded machine before the moves. Each unit adds 1 to
    /// the load, or the percentage of the machine that it reserves.
    pub load_before: (u32, u32),
    /// The load of the least and of the most loaded machine after the moves.
    pub load_after: (u32, u32),
}

/// A unit that the scheduler would place, move or evict.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlannedMove {
    /// The name of the unit.
    pub unit: String,
    /// The ID of the machine that the unit leaves; empty if it has none.
    pub from: String,
    /// The ID of the machine that the unit is moved to; empty if there is none.
    pub to: String,
    /// Why the unit leaves its machine.
    pub reason: String,
}
