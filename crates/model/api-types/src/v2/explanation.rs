//! Why a unit is on its machine, or on none.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{Instability, StickyUnit, StopWait, UnitStatus};

/// Why a unit is on its machine, or on none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Explanation {
    /// The desired and actual state of the unit.
    pub status: UnitStatus,
    /// The lines of its `[X-Fleet]` section.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requirements: Vec<String>,
    /// Whether each machine may run the unit, ordered by ID. Empty if the unit is inactive.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<MachineFit>,
    /// The machine that needs the least effort to accept a pending unit. Empty if the unit is not
    /// pending.
    #[serde(rename = "closestMachineID", skip_serializing_if = "String::is_empty")]
    pub closest_machine_id: String,
    /// The claim of another machine that prevents a fenced unit from starting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<FenceClaim>,
    /// A description of the unit's part in the unfinished rollout of its service. Empty if there is
    /// no such rollout.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rollout: String,
    /// Why the drain of its machine does not move the unit. Empty if it does, or if there is no
    /// drain.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub drain_blocked: String,
    /// What a planned stop of the unit waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_wait: Option<StopWait>,
    /// Why `Fence=yes` cannot be guaranteed for the unit in all cases, and what to do about it.
    /// Empty if it can, or if the unit is not fenced.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fence_problem: String,
    /// Why other machines may not reach the unit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub network_problems: Vec<String>,
    /// The sticky units that would leave their data behind if this unit moved. They can include
    /// this unit and the units that move with it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sticky_units: Vec<StickyUnit>,
}

/// The claim of a machine that may still be running a fenced unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct FenceClaim {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Whether the machine is registered.
    pub live: bool,
    /// The number of seconds until the claim expires: from now if the machine is lost, otherwise
    /// from the expiry of its lease.
    pub expiry_seconds: u64,
    /// Where and why `fence_command` last failed to switch the machine off; empty if it has not
    /// since the machine was lost.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fence_failure: String,
}

/// Whether a machine may run the unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct MachineFit {
    /// The ID of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The address of the machine.
    #[serde(rename = "primaryIP", skip_serializing_if = "String::is_empty")]
    pub primary_ip: String,
    /// Whether the unit is scheduled to the machine.
    #[serde(skip_serializing_if = "Not::not")]
    pub scheduled: bool,
    /// The number of units that are scheduled to the machine.
    pub units: usize,
    /// Whether the unit was moved away because it failed repeatedly on this machine.
    #[serde(skip_serializing_if = "Not::not")]
    pub failed: bool,
    /// Set if the machine gets the unit only when no stable machine may run it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unstable: Option<Instability>,
    /// Why the machine may not run the unit. Empty if it may.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<Refusal>,
}

impl MachineFit {
    /// Whether the machine has the unit or could run it, and if not, why.
    pub fn status(&self) -> String {
        if self.scheduled {
            return "scheduled".to_owned();
        }
        if self.refusals.is_empty() {
            return if self.failed {
                "eligible, but the unit kept failing there".to_owned()
            } else if let Some(unstable) = self.unstable {
                format!("eligible only if no stable machine is ({unstable})")
            } else {
                "eligible".to_owned()
            };
        }
        let reasons: Vec<&str> = self
            .refusals
            .iter()
            .map(|refusal| refusal.reason.as_str())
            .collect();
        reasons.join("; ")
    }

    /// What an operator can do so that the machine may run the unit.
    pub fn remedy(&self) -> String {
        let remedies = self.refusals.iter().map(|refusal| refusal.remedy.as_str());
        remedies.collect::<Vec<_>>().join(" and ")
    }
}

/// A reason why a machine may not run the unit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Refusal {
    /// The reason, as the predicate of a sentence about the machine: `lacks metadata disk=ssd`.
    pub reason: String,
    /// What an operator can do about it, in the imperative.
    pub remedy: String,
}
