//! A deployment with canaries pauses when one instance of each changed template runs the new version.
//!
//! Before the pause, only the groups with a canary change, and those that they wait for. Their rollouts
//! have a [`Pause`], which outlasts the deployment: only a promotion or another deployment ends it.
//!
//! A *group* is the services that change at the same time. A *promotion* is the operator's request
//! to continue. It clears `deployment.canary`.

use model::deployment::{GroupState, Write};
use model::rollout::{Pause, TargetId, TargetUpdate};
use model::{Rollout, Unit};
use unitfile::UnitName;

use super::converge::has_target;
use super::forward::Setback;
use super::run::Run;

impl<'a> Run<'a, '_> {
    /// Whether a group must wait for the promotion before it begins.
    pub(super) fn awaits_promotion(&self, group: usize) -> bool {
        self.deployment.canary && !self.layout.precedes_pause(group)
    }

    /// Whether the canaries run, and all other changes wait for the promotion.
    pub(super) fn has_reached_pause(&self) -> bool {
        let mut groups = self.deployment.groups.iter().enumerate();
        let is_at_rest = groups.all(|(group, state)| match state {
            GroupState::Waiting => self.awaits_promotion(group),
            state => matches!(state, GroupState::Paused | GroupState::Succeeded),
        });
        let has_changes =
            !self.deployment.groups.is_empty() || self.layout.removals().next().is_some();
        self.deployment.canary && has_changes && is_at_rest && self.deployment.failures.is_empty()
    }

    /// The next state of a group whose rollouts are still paused after the promotion. `None` for
    /// any other group, which the caller judges by its units.
    ///
    /// The groups continue in their order. If `web@` comes after `db@` and both have a canary,
    /// `web@` stays paused until `db@` has succeeded. If `db@` fails, `web@` rolls its canary back.
    pub(super) fn after_promotion(&self, group: usize) -> Result<Option<GroupState>, Setback> {
        let services = self.layout.services(group);
        let rollouts =
            Vec::from_iter(services.filter_map(|(service, _)| self.rollout_with_pause(service)));
        let is_promoted = !self.deployment.canary;
        let has_failed = rollouts.iter().any(|rollout| rollout.failure.is_some());
        if !is_promoted || rollouts.is_empty() || has_failed {
            return Ok(None);
        }
        let after = self.layout.content.groups[group].after.iter();
        let mut earlier = after.map(|earlier| self.deployment.groups[*earlier]);
        if earlier.clone().any(GroupState::is_unsuccessful) {
            Err(Setback {
                group,
                failures: Vec::new(),
                withdraws: true,
            })
        } else if earlier.all(|state| state == GroupState::Succeeded) {
            Ok(Some(GroupState::Starting))
        } else {
            Ok(Some(GroupState::Paused))
        }
    }

    /// The rollout of this deployment for a service, if it has a pause.
    pub(super) fn rollout_with_pause(&self, service: &UnitName) -> Option<&'a Rollout> {
        let rollout = self.cluster.rollouts.get(service);
        rollout.filter(|rollout| rollout.id == self.deployment.id && rollout.pause.is_some())
    }

    /// The pause of a new rollout.
    pub(super) fn pause(&self) -> Option<Pause> {
        self.deployment.canary.then_some(Pause::AfterCanary)
    }

    /// Ends the pause of a rollout. If `scale` has added `web@4` during the pause, that instance
    /// has the previous version, and becomes a target of the rollout.
    pub(super) fn resume(&mut self, service: &UnitName, paused: &Rollout) {
        let mut rollout = paused.clone();
        rollout.pause = None;
        let is_added = |unit: &&Unit| {
            unit.name.template().as_ref() == Some(service)
                && self.layout.content.unit(unit.name.as_str()).is_none()
                && !has_target(paused, &unit.name)
        };
        for unit in self.cluster.units.values().filter(is_added) {
            // copy the update of a target that began with the same version
            let mut targets = paused.targets.iter();
            let similar =
                targets.find(|(id, target)| target.from == unit.hash && id.machine.is_none());
            if paused.is_active()
                && let Some((_, similar)) = similar
            {
                let id = TargetId {
                    unit: unit.name.clone(),
                    machine: None,
                };
                rollout
                    .targets
                    .insert(id, TargetUpdate::new(similar.from, similar.to));
            }
        }
        self.write(|| Write::Rollout {
            service: service.clone(),
            revision: paused.revision,
            rollout,
        });
    }
}
