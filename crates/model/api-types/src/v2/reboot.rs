//! Rebooting machines one at a time: `/fleet/v2/reboot`.

use serde::{Deserialize, Serialize};

use model::maintenance;

/// The machines to reboot.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct RebootRequest {
    /// Their IDs, in the order of their turns. The leader's turn is the last.
    #[serde(rename = "machineIDs")]
    pub machine_ids: Vec<String>,
    /// A shell command that each runs as root, after its drain; only for admins.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// The time that each step of a machine may take; 0 for the default.
    pub timeout_seconds: u64,
    /// Whether a machine reboots even if it has the last ready instance of a service.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The latest reboot.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct Reboot {
    /// Tells it from all others.
    pub id: String,
    /// The user who has requested it.
    pub author: String,
    /// The machines in their order.
    #[serde(rename = "machineIDs")]
    pub machine_ids: Vec<String>,
    /// How many of them are done.
    pub done: usize,
    /// The step of the next one: `checking`, `draining`, `rebooting` or `returning`. Empty after the end.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub step: String,
    /// What the step waits for.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub awaited: String,
    /// Why the remaining machines are not rebooted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failure: String,
}

impl From<&maintenance::Reboot> for Reboot {
    fn from(reboot: &maintenance::Reboot) -> Self {
        let turn = reboot.turn.clone().unwrap_or_default();
        let step = reboot.machine().map(|_| turn.step.as_str());
        Reboot {
            id: reboot.id.clone(),
            author: reboot.author.clone(),
            machine_ids: reboot.machines.iter().map(ToString::to_string).collect(),
            done: reboot.done,
            step: step.unwrap_or_default().to_owned(),
            awaited: turn.awaited,
            failure: reboot.failure.clone().unwrap_or_default(),
        }
    }
}
