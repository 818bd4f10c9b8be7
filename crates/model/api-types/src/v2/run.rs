//! Runs of jobs, as `GET /fleet/v2/runs` returns them.

use serde::{Deserialize, Serialize};

use model::run::Run;

/// A run of a job on a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UnitRun {
    /// The name of the service.
    pub unit: String,
    /// The machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Times and result.
    #[serde(flatten)]
    pub run: Run,
}
