//! Rollouts: a new version reaches the units of a service a few at a time.
//!
//! The API creates a [`Rollout`] when running units get new unit files. The leader carries it out:
//! it replaces the next unit when the previous one is healthy, and restores all of them when one
//! fails (`operations/src/rollout.rs`).
//!
//! A rollout can also give an [`Order`] to the units in place of a version. That has no way back: the
//! rollout ends at the first failure.
//!
//! A *target* is what changes in one step: a unit, or a global unit on one machine. A version is
//! *withdrawn* when it is rolled back. A *canary* is the one target that gets the new version
//! before a pause, which lasts until an operator *promotes* the deployment.

mod list;
mod progress;
mod request;
mod step;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::{Hash, UnitName};

use crate::encoding::{is_default, lenient_option, seconds, shared};
use crate::limits::{self, LimitExceeded};
use crate::{MachineId, Order, Phase, Progress, UnknownFields};

pub use progress::RolloutProgress;
pub use request::{joins_rollout, needs_rollout};
pub use step::{RolloutStep, VersionChange};

pub use crate::requirements::MAX_SETTLE_TIME;

/// The default of `UpdateSettleSec=`.
pub const DEFAULT_SETTLE_TIME: Duration = Duration::from_secs(10);

/// Up to this number, each target has its own entry in the record of a rollout.
pub const MAX_LISTED_TARGETS: usize = 2_000;

/// The record `rollout/<service>`: the latest update of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// Distinguishes the requests for the same service.
    #[serde(with = "shared")]
    pub id: Arc<str>,
    /// Who requested the rollout.
    #[serde(with = "shared")]
    pub author: Arc<str>,
    /// When it was requested, in seconds since the Unix epoch.
    pub time: u64,
    /// `UpdateParallelism=`: how many targets may be down at a time because of the rollout.
    pub parallelism: u32,
    /// `UpdateSettleSec=`: how long a target must run without a crash until the next one follows.
    #[serde(with = "seconds")]
    pub settle_time: Duration,
    /// How far the rollout is.
    pub phase: Phase,
    /// Why the new version is withdrawn.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failure: Option<RolloutFailure>,
    /// What is updated.
    #[serde(rename = "copies", with = "list")]
    pub targets: BTreeMap<TargetId, TargetUpdate>,
    /// The order that the targets get, if they keep their versions.
    #[serde(with = "lenient_option", default, skip_serializing_if = "is_default")]
    pub order: Option<Order>,
    /// An order for several services, such as a restart of db and web, has one rollout for each.
    /// These share their `id`, and run one after the other by this number.
    #[serde(default, skip_serializing_if = "is_default")]
    pub turn: u32,
    /// Whether the rollout stops at its canary, until its deployment is promoted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pause: Option<Pause>,
    /// Whether the old version serves no clients: the doubles of a blue-green update have taken over,
    /// or its server has a new password that it lacks. The targets then change as fast as the
    /// disruption budget allows, and without `StopDelaySec=`.
    #[serde(rename = "urgent", default, skip_serializing_if = "is_default")]
    pub is_out_of_service: bool,
    /// The revision of the last write of the record or of its [progress](RolloutProgress). A write that
    /// is based on an earlier one fails.
    #[serde(skip)]
    pub revision: i64,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// Whether a rollout with a canary has arrived at its pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pause {
    /// The rollout will pause after the canary, which is not healthy yet.
    AfterCanary,
    /// The rollout has paused. No other target changes, even if the canary's machine is lost.
    Reached,
}

/// The first target that failed with the new version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutFailure {
    /// The unit.
    pub unit: UnitName,
    /// Its machine; none if the new version fits no machine.
    #[serde(default, skip_serializing_if = "is_default")]
    pub machine: Option<MachineId>,
    /// What happened, in one line.
    pub reason: String,
}

/// What is updated as a whole: a unit, or a global unit on one machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TargetId {
    /// The unit.
    pub unit: UnitName,
    /// The machine of a global unit. Any other unit may move during the rollout.
    pub machine: Option<MachineId>,
}

/// The update of one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetUpdate {
    /// The last version that was rolled out completely.
    pub from: Hash,
    /// The new version.
    pub to: Hash,
    /// The version that the target is to run now. It is neither `from` nor `to` if this rollout has
    /// replaced an unfinished one.
    pub current: Hash,
    /// How far the update is: one of the values in [`Spelling::ROLLOUT`](crate::progress::Spelling::ROLLOUT).
    pub state: Progress,
    /// Whether the front reached the target before its update. It must then reach the new version.
    pub was_reached: bool,
    /// What a later release has added to the record.
    pub unknown_fields: UnknownFields,
}

impl Rollout {
    /// The service to which a unit belongs: its template, or the unit itself.
    pub fn service(unit: &UnitName) -> UnitName {
        unit.template().unwrap_or_else(|| unit.clone())
    }

    /// Whether the rollout still changes units.
    pub fn is_active(&self) -> bool {
        self.phase.is_active()
    }

    /// Whether the rollout still changes the versions of units.
    pub fn is_active_update(&self) -> bool {
        self.is_active() && self.order.is_none()
    }

    /// Whether the rollout keeps the new version from all targets but its canary.
    pub fn is_paused(&self) -> bool {
        let is_forward = matches!(self.phase, Phase::Requested | Phase::Running);
        is_forward && self.pause.is_some()
    }

    /// Checks that the rollout fits into a record.
    ///
    /// # Errors
    /// It exceeds a limit.
    pub fn check_size(&self) -> Result<(), LimitExceeded> {
        limits::ROLLOUT.check(self.targets.len())?;
        limits::ROLLOUT_RECORD.check(serde_json::to_vec(self).map_or(0, |record| record.len()))
    }

    /// The targets of a unit while the rollout changes versions: one for each machine if the unit
    /// is global. Empty for a restart or reload, and after the rollout has ended.
    pub fn targets_of<'a>(
        &'a self,
        unit: &'a UnitName,
    ) -> impl Iterator<Item = (&'a TargetId, &'a TargetUpdate)> {
        let targets = self.open_targets_of(unit);
        targets.take_while(|_| self.order.is_none())
    }

    /// Like [`targets_of`](Self::targets_of), but also for a restart or reload. Both omit
    /// *superseded* targets, which another client has stopped, replaced or destroyed meanwhile.
    pub fn open_targets_of<'a>(
        &'a self,
        unit: &'a UnitName,
    ) -> impl Iterator<Item = (&'a TargetId, &'a TargetUpdate)> {
        let first = TargetId {
            unit: unit.clone(),
            machine: None,
        };
        let targets = self.targets.range(first..);
        targets
            .take_while(move |(id, _)| self.is_active() && id.unit == *unit)
            .filter(|(_, target)| target.state != Progress::Superseded)
    }

    /// The target that stands for a unit on a machine in an unfinished rollout.
    pub fn target_on(&self, unit: &UnitName, machine: &MachineId) -> Option<&TargetUpdate> {
        let find = |machine| {
            self.targets.get(&TargetId {
                unit: unit.clone(),
                machine,
            })
        };
        let target = find(None).or_else(|| find(Some(machine.clone())));
        target.filter(|it| self.is_active() && it.state != Progress::Superseded)
    }

    /// The version that a unit has when the rollout has ended; none if the rollout does not change
    /// the unit.
    pub fn next_version(&self, unit: &UnitName) -> Option<Hash> {
        let (_, target) = self.targets_of(unit).next()?;
        Some(match self.phase {
            Phase::Restoring => target.from,
            _ => target.to,
        })
    }

    /// The unit files that the rollout may still need.
    pub fn unit_files(&self) -> impl Iterator<Item = Hash> + '_ {
        let targets = self.targets.values().filter(|_| self.is_active());
        targets.flat_map(|target| [target.from, target.to, target.current])
    }

    /// The global units that the rollout changes.
    pub fn global_units(&self) -> impl Iterator<Item = &UnitName> {
        let targets = self.targets.keys().filter(|id| id.machine.is_some());
        targets.map(|id| &id.unit)
    }

    /// Continues an unfinished update of the same service, which this one replaces.
    ///
    /// A target that fails returns to the last version that was rolled out completely. Targets that
    /// this rollout does not name are still updated as before.
    ///
    /// For example, v3 is requested while v2 replaces v1. If v3 fails, the targets return to v1,
    /// including those that already ran v2.
    pub fn continue_from(&mut self, previous: &Rollout) {
        if !previous.is_active_update() {
            return;
        }
        let is_withdrawn = previous.phase == Phase::Restoring;
        for (id, earlier) in &previous.targets {
            if earlier.state == Progress::Superseded {
                continue;
            }
            let to = match self.targets.get(id) {
                Some(target) => target.to,
                // a withdrawn version must not return
                None if is_withdrawn => earlier.from,
                None => earlier.to,
            };
            let keeps_its_goal = to == earlier.to && !is_withdrawn;
            let state = if keeps_its_goal {
                earlier.state
            } else {
                Progress::Waiting
            };
            let continued = TargetUpdate {
                to,
                state,
                ..earlier.clone()
            };
            self.targets.insert(id.clone(), continued);
        }
    }
}

impl TargetUpdate {
    /// The update of a target that runs the version `from`.
    pub fn new(from: Hash, to: Hash) -> Self {
        TargetUpdate {
            from,
            to,
            current: from,
            state: Progress::Waiting,
            was_reached: false,
            unknown_fields: UnknownFields::default(),
        }
    }
}
