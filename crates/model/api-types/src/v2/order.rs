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
    /// The names of the units. If the request needs rollouts for several services, these run in the
    /// order of this list.
    pub units: Vec<String>,
}

/// The response to an [`OrderRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OrderResponse {
    /// The serial number of the order. A machine has carried the order out once `order` in the
    /// unit's state is at least this number.
    pub serial: u64,
    /// One result for each unit, in the sequence of the request. On success, `code` is 204 if the
    /// unit has received the order at once, or 202 if a rollout passes the order on later.
    pub results: Vec<PutResult>,
}
