//! Decides which groups a failure rolls back ("withdraws"), and rolls them back.
//!
//! A *group* is the services that change at the same time. Groups with the same *tie* number are
//! rolled back together. A unit is *inherited* if a deployment that this one has replaced may have
//! changed it. `before` is the state to which a unit returns; a new unit has none.
//!
//! *Pruned* units are those that the deployment removes. A group's *predecessors* are the pruned
//! units that must stop before it starts, as in a rename.
//!
//! For example, the tied groups `db`, `web` and `worker` change in this order, and `web` fails.
//! `web` and then `db` return to their previous versions. `worker` is *skipped*: only its new and
//! its inherited units are rolled back.
//!
//! Most methods here are called again in each plan. They add the writes that are still missing, and
//! return whether their work is complete.

use std::collections::BTreeMap;
use std::time::Duration;

use model::deployment::{Action, Before, DeployedUnit, Failure, GroupState, Write};
use model::{Activity, DesiredState, Kind, Phase, Rollout, Unit};
use unitfile::UnitName;

use super::converge::{Direction, Goal, has_target};
use super::forward::Setback;
use super::run::Run;
use crate::observe::Verdict;

impl<'a> Run<'a, '_> {
    /// Records the failure of a group, and begins to withdraw it with those that are tied to it.
    pub(super) fn set_back(&mut self, setback: Setback) {
        for failure in setback.failures {
            self.record_failure(failure);
        }
        let state = &mut self.deployment.groups[setback.group];
        if !state.is_unsuccessful() {
            *state = GroupState::Failed;
            if setback.withdraws {
                self.withdraw(self.layout.content.groups[setback.group].tie);
            }
        }
        // roll back the other canaries too, because they can no longer be promoted
        for (index, group) in self.layout.content.groups.iter().enumerate() {
            let state = self.deployment.groups[index];
            if self.deployment.canary && state != GroupState::Waiting && !state.has_ended() {
                self.withdraw(group.tie);
            }
        }
    }

    /// Begins to roll back all groups of a tie. Those that have not begun are skipped.
    pub(super) fn withdraw(&mut self, tie: usize) {
        let groups = self.layout.content.groups.iter();
        let states = groups.zip(&mut self.deployment.groups);
        for (_, state) in states.filter(|(group, _)| group.tie == tie) {
            *state = match *state {
                GroupState::Waiting | GroupState::Skipped => GroupState::Skipped,
                GroupState::Withdrawn => GroupState::Withdrawn,
                _ => GroupState::Withdrawing,
            };
        }
    }

    /// Fails the deployment for units that it does not change, but that have failed meanwhile: they
    /// restart with the units that they depend on. Returns false if that withdraws groups.
    pub(super) fn check_unchanged_units(&mut self) -> bool {
        let units = || self.layout.content.units.iter();
        let has_updated = units().any(|unit| unit.action.is_change() && unit.before.is_some());
        if !has_updated || !self.deployment.failures.is_empty() {
            return true;
        }
        // leave out the units that were already down at the beginning, which have a `before`
        let unchanged =
            units().filter(|unit| unit.action == Action::Unchanged && unit.before.is_none());
        let failures: Vec<Failure> = unchanged.filter_map(|unit| self.failure_of(unit)).collect();
        let withdraws = self.deployment.atomic && !failures.is_empty();
        failures
            .into_iter()
            .for_each(|failure| self.record_failure(failure));
        if withdraws {
            // all groups of an atomic deployment have the tie 0
            self.withdraw(0);
        }
        !withdraws
    }

    fn failure_of(&self, unit: &DeployedUnit) -> Option<Failure> {
        let mut states = self.observer.states(&unit.name);
        let (machine, _) = states.find(|(_, state)| {
            state.activity() == Activity::Failed && state.is_down_unexpectedly()
        })?;
        Some(Failure {
            unit: unit.name.clone(),
            machine: Some(machine.clone()),
            reason: "it is unchanged, and has failed during the deployment".to_owned(),
        })
    }

    /// Gives withdrawn groups their previous versions, the latest stage first, and removes the
    /// units that were loaded in advance for skipped groups. Returns whether the skipped groups are
    /// done. The other groups show that by their state `Withdrawn`.
    pub(super) fn restore_groups(&mut self) -> bool {
        let groups = &self.layout.content.groups;
        let mut last_stages: BTreeMap<usize, u32> = BTreeMap::new();
        for (group, state) in groups.iter().zip(&self.deployment.groups) {
            if *state == GroupState::Withdrawing {
                let last = last_stages.entry(group.tie).or_default();
                *last = group.stage.max(*last);
            }
        }
        let mut is_complete = true;
        for (index, group) in groups.iter().enumerate() {
            match self.deployment.groups[index] {
                GroupState::Skipped => {
                    is_complete &= self.stop_rollouts(index) && self.restore(index);
                }
                GroupState::Withdrawing => {
                    let is_next = last_stages.get(&group.tie) == Some(&group.stage);
                    // rollouts stop in all stages at once, and the rest waits for its stage
                    let have_rollouts_ended = self.stop_rollouts(index);
                    if !have_rollouts_ended || !is_next {
                        continue;
                    }
                    let is_restored = self.hand_back_instances(index) && self.restore(index);
                    if is_restored {
                        self.deployment.groups[index] = GroupState::Withdrawn;
                    }
                }
                _ => {}
            }
        }
        is_complete
    }

    /// Whether this deployment or a replaced one may have changed a unit of a group.
    fn has_touched(&self, group: usize, unit: &DeployedUnit) -> bool {
        self.deployment.groups[group] != GroupState::Skipped
            || unit.inherited
            || unit.before.is_none()
    }

    /// Whether a replaced deployment has started a new unit that keeps running although its group is
    /// skipped: the failure is not its own, and no predecessor needs its place.
    fn stays(&self, group: usize, unit: &DeployedUnit) -> bool {
        let is_started =
            |record: &Unit| record.desired == DesiredState::Launched || record.name.is_template();
        self.deployment.groups[group] == GroupState::Skipped
            && !self.deployment.atomic
            && self.predecessors(group).is_empty()
            && (unit.inherited && unit.before.is_none())
            && self.cluster.units.get(&unit.name).is_some_and(is_started)
    }

    /// Turns the rollouts of new versions into rollbacks. Returns whether no rollout changes the
    /// group any more.
    fn stop_rollouts(&mut self, group: usize) -> bool {
        let mut is_complete = true;
        for (service, units) in self.layout.services(group) {
            let rollout = self.cluster.rollouts.get(service);
            let Some(rollout) = rollout.filter(|rollout| rollout.is_active_update()) else {
                continue;
            };
            let updated = units.filter(|unit| {
                let next = rollout.next_version(&unit.name);
                // do not wait for the rollout of a new unit, which is destroyed at once
                next.is_some() && unit.before.is_some() && self.has_touched(group, unit)
            });
            let updated: Vec<&DeployedUnit> = updated.collect();
            if updated.is_empty() {
                continue;
            }
            is_complete = false;
            let is_new_version = |unit: &DeployedUnit| {
                unit.inherited || rollout.next_version(&unit.name) == Some(unit.hash)
            };
            let is_rollback =
                rollout.phase == Phase::Restoring || rollout.id == self.deployment.withdrawal_id();
            if !is_rollback && updated.into_iter().any(is_new_version) {
                self.withdraw_rollout(service, rollout);
            }
        }
        is_complete
    }

    pub(super) fn withdraw_rollout(&mut self, service: &UnitName, rollout: &Rollout) {
        let failure = self.deployment.failures.first().cloned();
        self.write(|| Write::Rollout {
            service: service.clone(),
            revision: rollout.revision,
            rollout: Rollout {
                phase: Phase::Restoring,
                failure,
                ..rollout.clone()
            },
        });
    }

    /// Returns a group to what it was, and then starts its predecessors again. Returns whether the
    /// machines have carried that out.
    fn restore(&mut self, group: usize) -> bool {
        let mut is_complete = true;
        for (service, units) in self.layout.services(group) {
            let units =
                units.filter(|unit| self.has_touched(group, unit) && !self.stays(group, unit));
            let units: Vec<_> = units.collect();
            is_complete &= self.restore_service(service, &units);
        }
        if !is_complete {
            return false;
        }
        for unit in self.predecessors(group).to_vec() {
            if self.has_touched(group, unit) {
                is_complete &= self.restart_predecessor(unit);
            }
        }
        is_complete
    }

    /// Returns a pruned unit to its previous state. Returns whether its machine has carried that out.
    pub(super) fn restart_predecessor(&mut self, unit: &DeployedUnit) -> bool {
        let record = self
            .cluster
            .units
            .get(&unit.name)
            .filter(|record| self.owns(record));
        let Some((record, before)) = record.zip(unit.before.as_ref()) else {
            return true;
        };
        self.set_desired(record, before.state) && self.has_settled(record)
    }

    /// Destroys the new units of a service, and gives the others their previous versions. Returns
    /// whether that is complete.
    fn restore_service(&mut self, service: &UnitName, units: &[&'a DeployedUnit]) -> bool {
        let mut is_complete = true;
        let mut goals = Vec::new();
        for &planned in units {
            let unit = self.cluster.units.get(&planned.name);
            let by_timer = false;
            // wait for a running job, so that no migration is cut off
            if let Some(unit) = unit.filter(|unit| unit.hash == planned.hash)
                && !self.has_caused_failure(&planned.name)
                && self.observer.awaits_job(unit, by_timer)
            {
                return false;
            }
            match (&planned.before, unit) {
                (None, Some(unit)) if self.is_needed_by_others(planned, unit) => {}
                (None, _) => is_complete &= self.destroy(&planned.name),
                (Some(before), Some(unit)) => {
                    goals.extend(self.rollback_goal(planned, before, unit))
                }
                (Some(_), None) => {}
            }
        }
        match self.converge(service, &goals, Direction::Back) {
            Ok(true) => {}
            Ok(false) => return false,
            Err(failure) => self.record_failure(failure),
        }
        let rollout = self.cluster.rollouts.get(service);
        for Goal { unit, .. } in goals {
            // a rollout of this deployment, forward or back, judges its own targets
            let is_judged = rollout.is_some_and(|rollout| {
                rollout.id.starts_with(&*self.deployment.id) && has_target(rollout, &unit.name)
            });
            is_complete &= is_judged || self.has_settled(unit);
        }
        is_complete
    }

    /// Whether this unit has failed the deployment, as by a timeout. A cancellation is recorded as
    /// a failure too, but does not count.
    fn has_caused_failure(&self, unit: &UnitName) -> bool {
        self.deployment.failures.iter().any(|failure| {
            failure.unit == *unit && self.cancellation().as_ref() != Some(&failure.reason)
        })
    }

    /// Whether a new unit was loaded in advance for units that stay. They would lose their machine
    /// together with it.
    fn is_needed_by_others(&self, planned: &DeployedUnit, unit: &Unit) -> bool {
        let groups = &self.layout.content.groups;
        let tie = planned.group.map(|group| groups[group].tie);
        let mut states = groups.iter().zip(&self.deployment.groups);
        let is_loaded_in_advance =
            (planned.state, unit.desired) == (DesiredState::Launched, DesiredState::Loaded);
        let is_tie_rolled_back = states.any(|(group, state)| {
            Some(group.tie) == tie
                && matches!(state, GroupState::Withdrawing | GroupState::Withdrawn)
        });
        is_loaded_in_advance && !is_tie_rolled_back
    }

    /// What a unit returns to; none if another client has given it a version of its own.
    fn rollback_goal(
        &self,
        planned: &'a DeployedUnit,
        before: &Before,
        unit: &'a Unit,
    ) -> Option<Goal<'a>> {
        let kind = Kind::of(&unit.name, self.file(before.hash)?);
        if ![planned.hash, before.hash].contains(&unit.hash) && !planned.inherited {
            return None;
        }
        // The previous version of a migration has run, and must not run again. A global job prepares
        // machines, and runs again like a service.
        let runs_once = kind == Kind::Job { remains: false } && !unit.may_be_global();
        let desired = if runs_once && unit.hash != before.hash {
            before.state.min(DesiredState::Loaded)
        } else if runs_once {
            // the job has its previous version already; do not launch it now
            before.state.min(unit.desired)
        } else if unit.desired == planned.desired() || planned.inherited {
            before.state
        } else {
            // keep a state that the deployment has not set, as after an operator's `stop`
            unit.desired
        };
        Some(Goal {
            unit,
            planned,
            hash: before.hash,
            desired,
            set: (!before.set.is_empty()).then(|| before.set.as_str().into()),
        })
    }

    /// Whether a unit has started with its previous version, or is known not to.
    fn has_settled(&mut self, unit: &Unit) -> bool {
        self.observer.judge(unit, Duration::ZERO) != Verdict::Unsettled
    }
}
