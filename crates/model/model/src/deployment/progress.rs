//! How far each unit of a deployment is.

use super::{Action, DeployedUnit, Deployment, GroupState, Phase};
use crate::rollout::{RolloutPhase, TargetState};
use crate::{Cluster, Rollout};

/// How far a unit of a deployment is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// The deployment does not change it.
    Unchanged,
    /// It has not had its turn.
    Waiting,
    /// Its service is being changed, and is not healthy yet.
    InProgress,
    /// Its service is healthy with the new version.
    Done,
    /// Its service has failed, and keeps the new version.
    Failed,
    /// Its service gets the previous version back.
    Withdrawing,
    /// Its service has the previous version again; a new unit is removed.
    Withdrawn,
    /// It stays as it was, because another unit has failed.
    Skipped,
    /// It is being removed.
    Removing,
    /// It was removed.
    Removed,
}

impl Deployment {
    /// The group that changes a unit or, if the unit is pruned, takes its place.
    pub fn group_of(&self, unit: &DeployedUnit) -> Option<usize> {
        let may_be_displaced = unit.action == Action::Remove && !self.displaced.is_empty();
        let displacing = || self.displaced.get(&Rollout::service(&unit.name)).copied();
        unit.group
            .or_else(|| may_be_displaced.then(displacing).flatten())
    }

    /// Whether a unit is destroyed at the end. After a failure, only those are whose successor runs,
    /// and those that a replaced deployment has created.
    pub fn removes(&self, unit: &DeployedUnit) -> bool {
        let has_succeeded = |group| self.group_state(group) == GroupState::Succeeded;
        unit.action.is_removal()
            && (self.failures.is_empty()
                || unit.before.is_none()
                || self.group_of(unit).is_some_and(has_succeeded))
    }

    /// How far a unit of this deployment's content is.
    pub fn progress_of(&self, unit: &DeployedUnit) -> Progress {
        if unit.action.is_removal() {
            return match self.phase {
                Phase::Preparing | Phase::Running | Phase::Paused => Progress::Waiting,
                Phase::Pruning if self.removes(unit) => Progress::Removing,
                Phase::Succeeded | Phase::Failed if self.removes(unit) => Progress::Removed,
                _ => Progress::Skipped,
            };
        }
        match unit.group.map(|group| self.group_state(group)) {
            None => Progress::Unchanged,
            Some(GroupState::Waiting) if self.phase.is_active() => Progress::Waiting,
            Some(GroupState::Waiting | GroupState::Skipped) => Progress::Skipped,
            Some(
                GroupState::TakingOver
                | GroupState::Starting
                | GroupState::Checking
                | GroupState::Paused,
            ) => Progress::InProgress,
            Some(GroupState::Succeeded) => Progress::Done,
            Some(GroupState::Failed) => Progress::Failed,
            Some(GroupState::Withdrawing) => Progress::Withdrawing,
            Some(GroupState::Withdrawn) => Progress::Withdrawn,
        }
    }
}

impl Cluster {
    /// How far a unit of a recorded deployment is. Within a service, its rollout tells.
    pub fn unit_progress(&self, deployment: &Deployment, unit: &DeployedUnit) -> Progress {
        let of_service = deployment.progress_of(unit);
        if of_service != Progress::InProgress {
            return of_service;
        }
        let rollout = self.rollouts.get(&Rollout::service(&unit.name));
        let rollout =
            rollout.filter(|it| it.id == deployment.id && it.phase == RolloutPhase::Running);
        let targets = rollout.into_iter().flat_map(|it| it.targets_of(&unit.name));
        let mut states = targets.map(|(_, target)| target.state);
        match states.next().filter(|first| states.all(|it| it == *first)) {
            Some(TargetState::Waiting) => Progress::Waiting,
            Some(TargetState::Updated) => Progress::Done,
            _ => of_service,
        }
    }
}
