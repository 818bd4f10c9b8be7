//! Restarting, reloading and stopping units.

use serde::{Deserialize, Serialize};

use super::PutResult;

/// A request to restart, reload or stop units.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OrderRequest {
    /// `restart`, `reload` or `stop`.
    pub verb: String,
    /// The names of the units. Their services take turns in this order.
    pub units: Vec<String>,
}

/// The response to an [`OrderRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OrderResponse {
    /// The serial number of the order. The state of a unit has it when its machine has carried it out.
    pub serial: u64,
    /// One result for each unit, in the order of the request: 204 if the unit has got the order, 202 if
    /// it gets it in a rollout.
    pub results: Vec<PutResult>,
}
