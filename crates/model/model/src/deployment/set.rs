//! The record of a set: its latest deployments, and how far they are.
//!
//! A *set* is the units that `fleetctl apply` creates from one directory. A deployment changes them
//! in *groups*, usually one service each. To *withdraw* a group is to roll it back. A *canary* is
//! the one instance that gets a new version first, until an operator *promotes* the deployment.
//!
//! Before any group changes, a deployment carries out its data *steps*. These either make backups,
//! or restore data: find the backups, stop the units, load their files, and restore the backups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use unitfile::{Hash, UnitName};

use super::DataStep;
use crate::encoding::{is_default, shared};
use crate::{Phase, UnknownFields, limits};

/// The first failure of a service in a deployment.
pub type Failure = crate::rollout::RolloutFailure;

/// How many failures a deployment records.
pub const MAX_FAILURES: usize = 20;

/// How many steps the earlier deployments of a set keep together, because a record's size is limited.
const MAX_KEPT_STEPS: usize = 1_000;

/// The record `set/<set>`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRecord {
    /// The kept deployments, latest first. Only the latest one can be in progress.
    pub deployments: Vec<Deployment>,
    /// The latest request, if it was refused and has changed nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub refused: Option<Refused>,
    /// The variables that requests have filled in.
    #[serde(default, skip_serializing_if = "is_default")]
    pub variables: VariableNames,
    /// The revision of the record's last write. A write that is based on an earlier one fails.
    #[serde(skip)]
    pub revision: i64,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// The names of the variables (`{{name}}`) of a directory. Their values are never recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct VariableNames {
    /// The variables with a value.
    #[serde(skip_serializing_if = "is_default")]
    pub filled: BTreeSet<String>,
    /// The variables whose value is empty.
    #[serde(skip_serializing_if = "is_default")]
    pub empty: BTreeSet<String>,
}

impl VariableNames {
    /// Whether there is no variable.
    pub fn is_empty(&self) -> bool {
        self.filled.is_empty() && self.empty.is_empty()
    }

    /// Whether a variable has this name.
    pub fn contains(&self, name: &str) -> bool {
        self.filled.contains(name) || self.empty.contains(name)
    }

    /// All names.
    pub fn iter(&self) -> impl Iterator<Item = &String> {
        self.filled.iter().chain(&self.empty)
    }

    /// Returns these variables, and those of `earlier` that have other names.
    #[must_use]
    pub fn over(&self, earlier: &VariableNames) -> VariableNames {
        VariableNames {
            filled: &(&earlier.filled - &self.empty) | &self.filled,
            empty: &(&earlier.empty - &self.filled) | &self.empty,
        }
    }
}

/// A request that did not become a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// When it was refused, in seconds since the Unix epoch.
    pub time: u64,
    /// Who sent it.
    #[serde(with = "shared")]
    pub author: Arc<str>,
}

/// A deployment without its [`Content`](super::Content).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// Counts the deployments of the set, from 1.
    pub number: u64,
    /// Unique in the cluster. Names the records of the content, and the rollouts.
    #[serde(with = "shared")]
    pub id: Arc<str>,
    /// When it was requested, in seconds since the Unix epoch.
    pub time: u64,
    /// Who requested it.
    #[serde(with = "shared")]
    pub author: Arc<str>,
    /// The author's description; may be empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub message: String,
    /// The git commit of the directory; may be empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub commit: String,
    /// The path of the directory on the author's computer; may be empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub directory: String,
    /// Whether one failure withdraws all changes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub atomic: bool,
    /// Whether it pauses when one instance of each changed template runs the new version. A promotion
    /// ends that.
    #[serde(default, skip_serializing_if = "is_default")]
    pub canary: bool,
    /// Whether it changes only variables. Its units keep their states, so it does not say which of
    /// them should run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub only_variables: bool,
    /// The earlier deployment to which this one returns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub undoes: Option<u64>,
    /// A hash of the request, by which a repeated request is recognized.
    pub fingerprint: Hash,
    /// The number of records that hold the content.
    pub parts: u32,
    /// How far the deployment is.
    pub phase: Phase,
    /// When it ended, in seconds since the Unix epoch; 0 until then.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ended: u64,
    /// The first [`MAX_FAILURES`] failures.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failures: Vec<Failure>,
    /// What happens to data while it is preparing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub steps: Vec<DataStep>,
    /// How far each [`Group`](super::Group) is. Empty before the leader has begun, and for all but
    /// the two latest deployments.
    #[serde(with = "letters", default, skip_serializing_if = "is_default")]
    pub groups: Vec<GroupState>,
    /// Services that the deployment is going to remove, and has stopped early because they may be
    /// in the way of a failed group. Each has the index of that group, which gets a second attempt.
    #[serde(default, skip_serializing_if = "is_default")]
    pub displaced: BTreeMap<UnitName, usize>,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// How far a [`Group`](super::Group) is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    /// An earlier group has not succeeded yet.
    Waiting,
    /// The removed services whose place it takes, as after a rename, are being stopped.
    TakingOver,
    /// Its records and rollouts are being written.
    Starting,
    /// It is not healthy yet.
    Checking,
    /// Its canaries are healthy, and its other units wait for a promotion.
    Paused,
    /// It is healthy with the new version.
    Succeeded,
    /// It has failed, and keeps the new version because no earlier version has worked.
    Failed,
    /// It gets its previous version back.
    Withdrawing,
    /// It has its previous version again.
    Withdrawn,
    /// It keeps its version, because another group has failed.
    Skipped,
}

impl SetRecord {
    /// The latest deployment.
    pub fn latest(&self) -> Option<&Deployment> {
        self.deployments.first()
    }

    /// The deployment that is in progress.
    pub fn active(&self) -> Option<&Deployment> {
        self.latest().filter(|latest| latest.phase.is_active())
    }

    /// The kept deployment with this number.
    pub fn get(&self, number: u64) -> Option<&Deployment> {
        self.deployments
            .iter()
            .find(|deployment| deployment.number == number)
    }

    /// The latest deployment that has succeeded.
    pub fn last_succeeded(&self) -> Option<&Deployment> {
        let mut deployments = self.deployments.iter();
        deployments.find(|deployment| deployment.phase == Phase::Succeeded)
    }

    /// Adds the next deployment, which replaces one in progress. Returns the deployment that is no
    /// longer kept: the oldest one, apart from the last that succeeded.
    pub fn push(&mut self, deployment: Deployment) -> Option<Deployment> {
        self.refused = None;
        if let Some(previous) = self.deployments.first_mut()
            && previous.phase.is_active()
        {
            (previous.phase, previous.ended) = (Phase::Replaced, deployment.time);
        }
        // limit the record's size: only the new deployment and its predecessor keep all details
        let mut steps = 0;
        for earlier in self.deployments.iter_mut().skip(1) {
            steps += earlier.steps.len();
            if steps > MAX_KEPT_STEPS {
                earlier.steps.clear();
            }
            earlier.groups.clear();
            earlier.displaced.clear();
        }
        self.deployments.insert(0, deployment);
        if self.deployments.len() <= limits::DEPLOYMENTS.max {
            return None;
        }
        let needed = self.last_succeeded().map(|deployment| deployment.number);
        let mut deployments = self.deployments.iter();
        let oldest = deployments.rposition(|deployment| Some(deployment.number) != needed)?;
        Some(self.deployments.remove(oldest))
    }
}

impl Deployment {
    /// How far the group with this index is.
    pub fn group_state(&self, group: usize) -> GroupState {
        let state = self.groups.get(group).copied();
        state.unwrap_or(match self.phase {
            Phase::Succeeded => GroupState::Succeeded,
            _ => GroupState::Waiting,
        })
    }

    /// Lets the deployment continue beyond its canaries.
    pub fn promote(&mut self) {
        self.canary = false;
        if self.phase == Phase::Paused {
            self.phase = Phase::Running;
        }
    }

    /// The id of the rollouts that withdraw services. Those that update them have [`id`](Self::id).
    pub fn withdrawal_id(&self) -> Arc<str> {
        format!("{}-back", self.id).into()
    }

    /// The first step that has not passed, with its index. No service changes while there is one.
    pub fn open_step(&self) -> Option<(usize, &DataStep)> {
        self.steps
            .iter()
            .enumerate()
            .find(|(_, step)| !step.has_passed())
    }

    /// The step that is to be carried out now, with its index. A failed restore stays due, because
    /// it is tried again. Other steps have one attempt.
    pub fn due_step(&self) -> Option<(usize, &DataStep)> {
        let open = self.open_step().filter(|_| self.phase == Phase::Preparing);
        open.filter(|(_, step)| step.outcome.is_none() || step.is_restore())
    }

    /// Whether the deployment returns data together with the programs.
    pub fn restores_data(&self) -> bool {
        self.steps.iter().any(DataStep::is_restore)
    }

    /// Whether a cancellation can still roll the deployment back. It is too late once the
    /// deployment is pruning, or has begun to stop the units for a restore.
    pub fn may_be_cancelled(&self) -> bool {
        self.phase != Phase::Pruning && !(self.restores_data() && self.has_reached_units())
    }

    /// Whether the deployment has come far enough to change or stop a unit. That is false only
    /// while the open step makes or finds a backup.
    pub fn has_reached_units(&self) -> bool {
        self.open_step()
            .is_none_or(|(_, step)| step.is_restore() || step.task.backup().is_none())
    }
}

impl GroupState {
    /// Whether the group has its outcome. One that has succeeded may still be withdrawn together with
    /// another.
    pub fn has_ended(self) -> bool {
        self == GroupState::Succeeded || (self.is_unsuccessful() && self != GroupState::Withdrawing)
    }

    /// Whether the group will not succeed.
    pub fn is_unsuccessful(self) -> bool {
        use GroupState::{Failed, Skipped, Withdrawing, Withdrawn};
        matches!(self, Failed | Withdrawing | Withdrawn | Skipped)
    }
}

/// Stores one letter for each group: a set can have tens of thousands, and each step writes all.
mod letters {
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serializer};

    use super::GroupState;

    /// The letter of each state, in the order of the variants.
    const LETTERS: [(GroupState, char); 10] = [
        (GroupState::Waiting, '.'),
        (GroupState::TakingOver, 't'),
        (GroupState::Starting, 's'),
        (GroupState::Checking, 'c'),
        (GroupState::Paused, 'p'),
        (GroupState::Succeeded, 'S'),
        (GroupState::Failed, 'F'),
        (GroupState::Withdrawing, 'w'),
        (GroupState::Withdrawn, 'W'),
        (GroupState::Skipped, '-'),
    ];

    pub(super) fn serialize<S: Serializer>(
        states: &[GroupState],
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let letters = states.iter().map(|state| LETTERS[*state as usize].1);
        to.serialize_str(&letters.collect::<String>())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<GroupState>, D::Error> {
        let state = |letter| match LETTERS.iter().find(|(_, known)| *known == letter) {
            Some((state, _)) => Ok(*state),
            None => Err(D::Error::custom(format!("unknown state {letter:?}"))),
        };
        String::deserialize(from)?.chars().map(state).collect()
    }
}
