//! The values of the records in the table for which the model has no type.

use model::{Machine, MachineId};
use serde::{Deserialize, Serialize};

/// `commit`: identifies the leader's last transaction.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    /// Create-revision of the `leader` record that the writer held.
    pub(crate) leader: i64,
    /// A random number that identifies the transaction.
    pub(crate) nonce: u64,
}

/// `duplicate/<machine>`: a machine was refused because another live machine has the same
/// machine-id.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Duplicate(pub(crate) Machine);

/// `epoch`: the number of the schedule's epoch.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Epoch {
    #[serde(deserialize_with = "model::encoding::epoch")]
    pub(crate) number: u64,
}

/// `fencing/<machine>`: a lost machine is being switched off, and must not register.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fencing {
    pub(crate) by: MachineId,
}

/// `leader`: the machine that leads.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Leader {
    pub(crate) machine: MachineId,
}

/// `metadata/<machine>/<key>`: metadata that was set through the API and overrides the machine's
/// own.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Metadata {
    /// An empty value hides the machine's own.
    pub(crate) value: String,
}

/// `strict`: the cluster refuses warnings about lost or exposed data.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Strict {}

/// `target/<unit>`: the machine that a unit is assigned to, unless the unit is global.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) machine: MachineId,
}
