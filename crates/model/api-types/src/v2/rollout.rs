//! Rollouts and the versions of a unit.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::Extensible;
use crate::v1;
use model::{Phase, Progress, Verb};

/// The latest rollout of a service: the update of its units, a few at a time.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Rollout {
    /// The name of the template whose instances are updated, or of the single unit.
    pub service: String,
    /// An ID that distinguishes the rollout from others of the same service.
    pub id: String,
    /// How far the rollout is.
    pub state: Extensible<Phase>,
    /// Who requested the rollout.
    pub author: String,
    /// When it was requested, in seconds since the Unix epoch.
    pub time: u64,
    /// How many units are updated at a time.
    pub parallelism: u32,
    /// How many seconds a unit must run without a crash until the next one follows.
    #[serde(rename = "settleSeconds")]
    pub settle_seconds: u64,
    /// The units, ordered by name. A global unit is listed once for each machine.
    pub units: Vec<RolloutUnit>,
    /// The unit that failed with the new version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<RolloutFailure>,
    /// Whether the units are restarted or reloaded; absent if they get a new version.
    #[serde(skip_serializing_if = "Extensible::is_absent")]
    pub verb: Extensible<Verb>,
    /// Whether the canary runs, and the other units wait until its deployment is promoted.
    #[serde(skip_serializing_if = "Not::not")]
    pub paused: bool,
}

/// The update of a unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RolloutUnit {
    /// The name of the unit.
    pub name: String,
    /// The ID of its machine; empty while it has none.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// How far its update is.
    #[serde(with = "super::progress::in_rollout")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub state: Extensible<Progress>,
    /// The hash of the previous unit file.
    pub from: String,
    /// The hash of the new unit file.
    pub to: String,
}

/// Why a rollout failed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RolloutFailure {
    /// The name of the unit.
    pub unit: String,
    /// The ID of its machine; empty if the new version fits no machine.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// What happened, in one line.
    pub reason: String,
}

/// A version of a unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UnitVersion {
    /// The hash of the unit file.
    pub hash: String,
    /// When the version was submitted, in seconds since the Unix epoch; 0 if that is unknown.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub time: u64,
    /// Who submitted it; empty if that is unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// The message of the deployment that submitted this version. Empty once that deployment has
    /// left the set's history.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The unit file.
    pub options: Vec<v1::UnitOption>,
}

impl Rollout {
    /// Whether the rollout has succeeded or failed.
    pub fn has_ended(&self) -> bool {
        self.state == Phase::Succeeded || self.state == Phase::Failed
    }

    /// Creates the object of a rollout. `machine_of` returns the machine of a unit that is not
    /// global.
    pub fn new<'a>(
        service: &str,
        rollout: &'a model::Rollout,
        machine_of: impl Fn(&str) -> Option<&'a model::MachineId>,
    ) -> Self {
        let targets = rollout.targets.iter();
        let units = targets.map(|(id, target)| {
            let machine = id.machine.as_ref().or_else(|| machine_of(id.unit.as_str()));
            RolloutUnit {
                name: id.unit.to_string(),
                machine_id: machine.map(ToString::to_string).unwrap_or_default(),
                state: target.state.into(),
                from: target.from.to_string(),
                to: target.to.to_string(),
            }
        });
        Rollout {
            service: service.to_owned(),
            id: rollout.id.to_string(),
            state: rollout.phase.into(),
            author: rollout.author.to_string(),
            time: rollout.time,
            parallelism: rollout.parallelism,
            settle_seconds: rollout.settle_time.as_secs(),
            units: units.collect(),
            failure: rollout.failure.as_ref().map(RolloutFailure::from),
            verb: rollout.order.map(|it| it.verb.into()).unwrap_or_default(),
            paused: rollout.is_paused() && rollout.pause == Some(model::rollout::Pause::Reached),
        }
    }
}

impl From<&model::rollout::RolloutFailure> for RolloutFailure {
    fn from(failure: &model::rollout::RolloutFailure) -> Self {
        let machine = failure.machine.as_ref();
        RolloutFailure {
            unit: failure.unit.to_string(),
            machine_id: machine.map(ToString::to_string).unwrap_or_default(),
            reason: failure.reason.clone(),
        }
    }
}
