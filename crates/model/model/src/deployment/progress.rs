//! How far each unit of a deployment is.

use super::{Action, DeployedUnit, Deployment, GroupState};
use crate::{Cluster, Phase, Progress, Rollout};

impl Deployment {
    /// The group that changes a unit or, if the unit is pruned, takes its place.
    pub fn group_of(&self, unit: &DeployedUnit) -> Option<usize> {
        let may_be_displaced = unit.action == Action::Remove && !self.displaced.is_empty();
        let displacing = || self.displaced.get(&Rollout::service(&unit.name)).copied();
        unit.group
            .or_else(|| may_be_displaced.then(displacing).flatten())
    }

    /// Whether a unit is destroyed at the end. After a failure, a unit is destroyed only if its
    /// successor runs, or if a replaced deployment has created it.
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
                _ => Progress::NotReached,
            };
        }
        match unit.group.map(|group| self.group_state(group)) {
            None => Progress::Unchanged,
            Some(GroupState::Waiting) if self.phase.is_active() => Progress::Waiting,
            Some(GroupState::Waiting | GroupState::Skipped) => Progress::NotReached,
            Some(
                GroupState::TakingOver
                | GroupState::Starting
                | GroupState::Checking
                | GroupState::Paused,
            ) => Progress::InProgress,
            Some(GroupState::Succeeded) => Progress::Done,
            Some(GroupState::Failed) => Progress::Failed,
            Some(GroupState::Withdrawing) => Progress::RollingBack,
            Some(GroupState::Withdrawn) => Progress::RolledBack,
        }
    }
}

impl Cluster {
    /// How far a unit of a recorded deployment is. While its service is changing, the rollout tells
    /// the instances apart.
    pub fn unit_progress(&self, deployment: &Deployment, unit: &DeployedUnit) -> Progress {
        let of_service = deployment.progress_of(unit);
        if of_service != Progress::InProgress {
            return of_service;
        }
        let rollout = self.rollouts.get(&Rollout::service(&unit.name));
        let rollout = rollout
            .filter(|rollout| rollout.id == deployment.id && rollout.phase == Phase::Running);
        let targets = rollout
            .into_iter()
            .flat_map(|rollout| rollout.targets_of(&unit.name));
        let mut states = targets.map(|(_, target)| target.state);
        // a global unit has one target for each machine
        let common_state = states
            .next()
            .filter(|first| states.all(|state| state == *first));
        match common_state {
            Some(progress @ (Progress::Waiting | Progress::Done)) => progress,
            _ => of_service,
        }
    }
}
