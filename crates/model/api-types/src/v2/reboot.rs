//! Rebooting machines one at a time: `/fleet/v2/reboot`.

use serde::{Deserialize, Serialize};

use model::maintenance;

/// The machines to reboot.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct RebootRequest {
    /// The IDs of the machines, in the order in which they reboot. The leader always reboots last.
    #[serde(rename = "machineIDs")]
    pub machine_ids: Vec<String>,
    /// A shell command that each machine runs as root after it is drained. Only admins may set it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
    /// The time that each step of a machine may take; 0 for the default.
    pub timeout_seconds: u64,
    /// Whether a machine reboots even if it has the last ready instance of a service.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The progress of the latest request to reboot machines.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase")]
pub struct Reboot {
    /// The unique ID of the request.
    pub id: String,
    /// The user who has requested it.
    pub author: String,
    /// The machines in their order.
    #[serde(rename = "machineIDs")]
    pub machine_ids: Vec<String>,
    /// How many of them are done.
    pub done: usize,
    /// The step of the machine whose turn it is: `checking`, `draining`, `rebooting` or
    /// `returning`. Empty once the reboot has ended.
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
