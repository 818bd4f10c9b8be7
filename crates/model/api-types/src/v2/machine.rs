//! Machines, cordons and lost machines.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Not;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::is_zero;
use model::{Cluster, Losses, MachineId, Resources, format_time_span};

/// Keeps new units off a machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Cordon {
    /// The reason that the operator gave; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// How many units to move off the machine at a time. Without it, the units stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<u32>,
    /// Whether the drain also moves units with `Sticky=yes`.
    #[serde(skip_serializing_if = "Not::not")]
    pub sticky: bool,
    /// How many seconds the units stay assigned to the machine whenever it is lost.
    #[serde(skip_serializing_if = "is_zero")]
    pub grace: u64,
    /// When the drain moves all remaining units at once, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<u64>,
    /// In a request, sets the deadline to so many seconds from now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_seconds: Option<u64>,
}

impl From<&model::Cordon> for Cordon {
    fn from(cordon: &model::Cordon) -> Cordon {
        Cordon {
            reason: cordon.reason.clone(),
            drain: cordon.drain,
            sticky: cordon.drain_sticky,
            grace: cordon.grace.as_secs(),
            deadline: cordon.deadline.map(|deadline| deadline.as_secs()),
            deadline_seconds: None,
        }
    }
}

/// A machine that is lost or leaving.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct LostMachine {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// When the machine was lost, in seconds since the Unix epoch.
    pub since: u64,
    /// Whether the machine announced that it leaves.
    #[serde(skip_serializing_if = "Not::not")]
    pub announced: bool,
    /// Whether the machine was lost together with so many others that its units stay assigned to
    /// it.
    #[serde(skip_serializing_if = "Not::not")]
    pub mass_failure: bool,
    /// The number of units that stay assigned to the machine.
    pub retained_units: usize,
    /// The retained units whose data is on the machine (`Sticky=yes`).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sticky_units: Vec<super::StickyUnit>,
    /// The cordon of the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cordon: Option<Cordon>,
    /// How many seconds remain of the grace period.
    #[serde(skip_serializing_if = "is_zero")]
    pub grace_left: u64,
}

/// The state of an unstable machine, which was lost several times within minutes. It gets only the
/// units that no stable machine may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Instability {
    /// How often the machine was lost within minutes.
    pub losses: u32,
    /// In how many seconds it is stable, unless it is lost again.
    pub seconds_left: u64,
}

impl Instability {
    /// Describes a machine; none if it is stable.
    pub fn of(cluster: &Cluster, machine: &MachineId, now: Duration) -> Option<Self> {
        let losses = cluster.instability(machine, now)?;
        let left = Losses::PERIOD.saturating_sub(now.saturating_sub(losses.latest));
        Some(Instability {
            losses: losses.count,
            seconds_left: left.as_secs().max(1),
        })
    }

    /// What the state means for the machine with this name, in one sentence without a period.
    pub fn describe(self, machine: &str) -> String {
        let (losses, left) = (self.losses, format_time_span(self.seconds_left));
        format!(
            "Machine {machine} was lost {losses} times within minutes; for another {left} it gets only units \
             that no stable machine may run"
        )
    }
}

/// The state for lists: `unstable, lost 3 times, 4min 2s left`.
impl fmt::Display for Instability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let left = format_time_span(self.seconds_left);
        write!(f, "unstable, lost {} times, {left} left", self.losses)
    }
}

/// A machine in the list of all machines.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct MachineSummary {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The name of the machine, which need not be unique.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// The address of the machine.
    #[serde(rename = "primaryIP", skip_serializing_if = "String::is_empty")]
    pub primary_ip: String,
    /// The metadata from its configuration and from the API.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// The version of its fleetd; empty while the machine is not registered.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The kind of its processor, such as `x86_64`; empty if unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub architecture: String,
    /// The major versions of PostgreSQL whose server it has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub postgres: Vec<u16>,
    /// Whether the machine is registered. A member of the cluster that is off is not.
    pub live: bool,
    /// The cordon of the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cordon: Option<Cordon>,
    /// Set if the machine was lost several times within minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unstable: Option<Instability>,
    /// Whether the machine votes and runs no units.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}

/// A machine with its units, and what a drain of it would leave behind.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct MachineStatus {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The address of the machine.
    #[serde(rename = "primaryIP", skip_serializing_if = "String::is_empty")]
    pub primary_ip: String,
    /// Whether the machine is registered.
    pub live: bool,
    /// The cordon of the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cordon: Option<Cordon>,
    /// The units that are scheduled to the machine, without global ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<String>,
    /// The units that a drain does not move, each with the reason: no other machine may run them,
    /// or they are sticky.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub drain_blocked: BTreeMap<String, String>,
    /// The units that its drain does not move yet, because they are the last ready instances.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub drain_waits: BTreeMap<String, super::StopWait>,
    /// The memory and CPU that the machine has.
    #[serde(skip_serializing_if = "Resources::is_zero")]
    pub capacity: Resources,
    /// The memory and CPU that its units reserve.
    #[serde(skip_serializing_if = "Resources::is_zero")]
    pub reserved: Resources,
}

/// The result of declaring a lost machine powered off.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct PoweredOff {
    /// The units with `Fence=yes` that may start elsewhere now.
    pub released_units: Vec<String>,
}

/// The result of one machine's test of its `fence_command` against another machine. The test only
/// asks for the state of the power, and switches nothing off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FenceTest {
    /// The ID of the machine that has run its `fence_command`.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The result.
    pub outcome: FenceOutcome,
    /// The state of the power, or what is wrong.
    pub message: String,
}

/// The result of a test of `fence_command`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum FenceOutcome {
    /// The fence agent has reported a plausible state of the power.
    Passed,
    /// The machine could not be asked, or its fence agent has failed or reported a running machine
    /// as off.
    Failed,
    /// The machine has no `fence_command`.
    Skipped,
}
