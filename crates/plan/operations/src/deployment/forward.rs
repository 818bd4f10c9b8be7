//! When a group begins, and when it has succeeded.
//!
//! A *group* is the services of a deployment that change at the same time. Its *predecessors* are
//! the pruned units that must stop before it starts, as in a rename. If a new service fails, it may
//! get a *second attempt*, for which the pruned services on its machines are stopped too.
//!
//! A group passes through `Waiting` (for earlier groups), `TakingOver` (its predecessors stop),
//! `Starting` (its records are written) and `Checking` (until its units have settled). A second
//! attempt returns from `Checking` to `TakingOver`. A group with a healthy canary is `Paused`
//! until the operator promotes the deployment.
//!
//! A [`DeployedUnit`] is the plan for a unit, and a [`Unit`] is its present record. A planned unit
//! is *inherited* if a deployment that this one has replaced may have changed it already.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::deployment::{Action, DeployedUnit, Failure, GroupState};
use model::requirements::UpdatePolicy;
use model::rollout::{Pause, TargetUpdate};
use model::{DesiredState, Kind, MachineId, Progress, Rollout, Unit};
use unitfile::{UnitName, UnitType};

use super::converge::{Direction, Goal, first_target};
use super::dormant::is_judged_alone;
use super::run::Run;
use crate::observe::{Verdict, failure};

/// How many pruned services a deployment stops for second attempts. The record of the set names them.
const MAX_DISPLACED: usize = 200;

/// The failure of a group.
pub(super) struct Setback {
    pub(super) group: usize,
    pub(super) failures: Vec<Failure>,
    /// Whether the group returns to its previous version.
    pub(super) withdraws: bool,
}

/// What is known about the units of a group that has begun.
#[derive(Default)]
struct Findings {
    is_unsettled: bool,
    /// Whether a rollout has a healthy canary, and waits for the promotion.
    is_paused: bool,
    failures: Vec<Failure>,
    /// Whether a failure is due to the new version.
    is_version_broken: bool,
}

impl Findings {
    /// Adds a failure that is due to the new version.
    fn blame_version(&mut self, failure: Failure) {
        self.failures.push(failure);
        self.is_version_broken = true;
    }
}

impl<'a> Run<'a, '_> {
    /// Takes each group as far as it can go now. Returns those that have failed.
    pub(super) fn advance_groups(&mut self) -> Vec<Setback> {
        let groups = 0..self.deployment.groups.len();
        let ready = self.groups_to_overtake();
        groups
            .filter_map(|group| self.advance(group, &ready).err())
            .collect()
    }

    fn advance(&mut self, group: usize, ready: &BTreeSet<usize>) -> Result<(), Setback> {
        loop {
            let state = self.deployment.groups[group];
            let next = match state {
                GroupState::Waiting => self.wait(group, ready),
                GroupState::TakingOver => {
                    // a renamed template first replaces its instances pair by pair
                    let has_room = self.hand_over_instances(group)? && self.take_over(group);
                    if has_room {
                        GroupState::Starting
                    } else {
                        state
                    }
                }
                GroupState::Starting => {
                    let is_written = self.start(group)?;
                    if is_written {
                        GroupState::Checking
                    } else {
                        state
                    }
                }
                GroupState::Checking if self.dormant.contains(group) => state,
                GroupState::Checking | GroupState::Paused => self.check(group)?,
                _ => state,
            };
            self.deployment.groups[group] = next;
            // leave a second attempt to the next plan, which will know its predecessors
            if next == state || (state, next) == (GroupState::Checking, GroupState::TakingOver) {
                return Ok(());
            }
        }
    }

    /// Returns the next state of a waiting group. It usually waits until the earlier groups have
    /// succeeded, which includes their settle time.
    ///
    /// `ready` has the exceptions. If db is ready with a new password, the old version of web is
    /// locked out, so web does not wait for db to settle; see the module `hurry`.
    fn wait(&self, group: usize, ready: &BTreeSet<usize>) -> GroupState {
        let mut after = self.layout.content.groups[group].after.iter();
        let mut earlier = after
            .clone()
            .map(|earlier| self.deployment.groups[*earlier]);
        let has_passed = |earlier: &usize| {
            let state = self.deployment.groups[*earlier];
            state == GroupState::Succeeded
                || (ready.contains(earlier) && self.may_overtake(group, *earlier))
                || (state == GroupState::Paused && self.deployment.canary)
        };
        let has_canary_failed = self.deployment.canary && !self.deployment.failures.is_empty();
        if has_canary_failed || earlier.any(GroupState::is_unsuccessful) {
            GroupState::Skipped
        } else if !self.awaits_promotion(group) && after.all(has_passed) {
            GroupState::TakingOver
        } else {
            GroupState::Waiting
        }
    }

    /// Stops the predecessors of a group and, before a second attempt, its own units. Returns whether
    /// none of them runs.
    fn take_over(&mut self, group: usize) -> bool {
        let mut units = self.predecessors(group).to_vec();
        if self.is_second_attempt(group) {
            units.extend(self.layout.units(group));
        }
        let mut is_complete = true;
        for unit in units {
            is_complete &= self.stop(unit);
        }
        is_complete
    }

    /// Stops a predecessor, or a group's own unit before a second attempt. Returns whether the
    /// group may continue.
    pub(super) fn stop(&mut self, planned: &DeployedUnit) -> bool {
        let record = self.cluster.units.get(&planned.name);
        let Some(record) = record.filter(|record| self.owns(record)) else {
            return true;
        };
        self.observer.note_served_domains(record);
        let is_pruned = !planned.exists_afterwards();
        let was_loaded = planned
            .before
            .as_ref()
            .is_some_and(|before| before.state == DesiredState::Loaded);
        // Prefer a stop, with which the unit keeps its machine for a rollback. A pruned unit is
        // unloaded if it must leave the machine for its successor (`unloads`), or if it was only
        // loaded, because its socket may have started it.
        let stopped = if planned.unloads || (is_pruned && was_loaded) {
            DesiredState::Inactive
        } else {
            record.desired.min(DesiredState::Loaded)
        };
        let is_recorded = self.set_desired(record, stopped);
        // do not wait for a unit that stays loaded: if its socket has started it, it keeps running
        let waits_for_stop = is_pruned || planned.state == DesiredState::Launched;
        let is_stopping = waits_for_stop && self.observer.may_run(&planned.name);
        is_recorded && !is_stopping
    }

    /// Writes the records and rollouts of a group. Returns whether nothing was left to write.
    fn start(&mut self, group: usize) -> Result<bool, Setback> {
        let setback = |failure| Setback {
            group,
            failures: vec![failure],
            withdraws: true,
        };
        let mut is_complete = true;
        for (service, units) in self.layout.services(group) {
            is_complete &= self.start_service(group, service, units).map_err(setback)?;
        }
        Ok(is_complete)
    }

    /// Writes the records and the rollout of a service. Returns whether nothing was left to write.
    fn start_service(
        &mut self,
        group: usize,
        service: &UnitName,
        units: impl Iterator<Item = &'a DeployedUnit>,
    ) -> Result<bool, Failure> {
        let (mut goals, mut missing) = (Vec::new(), Vec::new());
        for planned in units {
            if self.file(planned.hash).is_none() {
                let reason = "the new unit file is missing in the cluster's store";
                return Err(failure(&planned.name, reason));
            }
            let Some(unit) = self.cluster.units.get(&planned.name) else {
                // create only new units, not a unit that an operator has destroyed meanwhile
                if planned.before.is_none() {
                    missing.push(planned);
                }
                continue;
            };
            let desired = if self.was_stopped_by_operator(group, planned) {
                unit.desired
            } else {
                planned.desired()
            };
            // an instance that was started by hand gets the new file, but stays outside the set
            let own_set = (!planned.outside).then(|| Arc::clone(self.set));
            goals.push(Goal {
                unit,
                planned,
                hash: planned.hash,
                desired,
                set: own_set.or_else(|| unit.set.clone()),
            });
        }
        if goals.iter().any(|goal| self.would_interrupt_job(goal)) {
            return Ok(false);
        }
        if self.deployment.canary {
            // first change only the units that keep their desired state, so that no instance
            // starts with the new version beside the canary
            let stays = |goal: &&Goal<'_>| goal.desired == goal.unit.desired;
            let staying = Vec::from_iter(goals.iter().filter(stays).cloned());
            let is_requested = self.converge(service, &staying, Direction::Forward)?;
            if !is_requested {
                return Ok(false);
            }
            if self.rollout_with_pause(service).is_some() {
                // the other units follow after the promotion
                return Ok(true);
            }
        }
        let all_exist = missing.is_empty();
        for planned in missing {
            self.create(planned, planned.state);
        }
        let is_requested = self.converge(service, &goals, Direction::Forward)?;
        Ok(all_exist && is_requested)
    }

    /// Whether an undo would end a job in the middle of its run, such as a migration. The job has as
    /// much time as in the deployment that has started it.
    fn would_interrupt_job(&mut self, Goal { unit, hash, .. }: &Goal<'_>) -> bool {
        let by_timer = false;
        self.deployment.undoes.is_some()
            && unit.desired == DesiredState::Launched
            && unit.hash != *hash
            && self.observer.awaits_job(unit, by_timer)
            && self.observer.judge(unit, Duration::ZERO) == Verdict::Unsettled
    }

    /// Whether a unit that is to keep running was stopped while it waited for its turn.
    fn was_stopped_by_operator(&self, group: usize, planned: &DeployedUnit) -> bool {
        let is_launched = |state| state == DesiredState::Launched;
        let unit = self.cluster.units.get(&planned.name);
        planned.before.as_ref().is_some_and(|before| is_launched(before.state))
            && is_launched(planned.desired())
            && unit.is_some_and(|unit| !is_launched(unit.desired))
            // rule out that a replaced deployment or a second attempt has stopped it
            && !planned.inherited
            && !self.is_second_attempt(group)
    }

    /// Returns the next state of a group whose records are written.
    fn check(&mut self, group: usize) -> Result<GroupState, Setback> {
        if let Some(state) = self.after_promotion(group)? {
            return Ok(state);
        }
        let findings = self.check_services(group);
        if findings.is_version_broken && self.displace(group) {
            return Ok(GroupState::TakingOver);
        }
        // A failure rolls the group back if the deployment is atomic, or if there is something to
        // return to: stopped predecessors, or a version that worked. Otherwise the units stay.
        let must_return = self.deployment.atomic
            || !self.predecessors(group).is_empty()
            || (findings.is_version_broken && self.can_return(group));
        let withdraws = must_return && !findings.failures.is_empty();
        if findings.is_unsettled && !withdraws {
            return Ok(GroupState::Checking);
        }
        if findings.failures.is_empty() {
            return Ok(if findings.is_paused {
                GroupState::Paused
            } else {
                GroupState::Succeeded
            });
        }
        Err(Setback {
            group,
            failures: findings.failures,
            withdraws,
        })
    }

    /// Checks the services of a group. It becomes dormant if it only has to wait for them.
    fn check_services(&mut self, group: usize) -> Findings {
        let (of_others, wide_looks) = (self.observer.suspend(), self.observer.wide_looks());
        let mut findings = Findings::default();
        for (service, units) in self.layout.services(group) {
            self.check_service(service, units, &mut findings);
        }
        let only_waits =
            findings.is_unsettled && !findings.is_paused && findings.failures.is_empty();
        let mut units = self.layout.units(group);
        // `hurry` shares the timers of a deployment that sets a credential
        if only_waits
            && !self.layout.sets_credential
            && self.observer.wide_looks() == wide_looks
            && units.all(|unit| is_judged_alone(self.cluster, &unit.name))
        {
            self.dormant.insert(group, self.observer.suspend());
        }
        self.observer.keep(of_others);
        findings
    }

    /// Whether a unit of the group, or another process of its project, has a version to return to.
    fn can_return(&self, group: usize) -> bool {
        let project =
            |unit: &DeployedUnit| model::files::project(&self.cluster.files.get(&unit.hash)?.file);
        let own = self.layout.units(group).find_map(project);
        let all = self.layout.content.units.iter();
        let siblings = all.filter(|unit| own.is_some() && project(unit) == own);
        self.layout
            .units(group)
            .chain(siblings)
            .any(has_working_previous_version)
    }

    /// Adds what is known about one service to `findings`. A failure or pause of this deployment's
    /// rollout decides for all units. Otherwise each unit must still be as planned, and healthy.
    fn check_service(
        &mut self,
        service: &UnitName,
        units: impl Iterator<Item = &'a DeployedUnit>,
        findings: &mut Findings,
    ) {
        let rollout = self.cluster.rollouts.get(service);
        let own = rollout.filter(|rollout| rollout.id == self.deployment.id);
        if let Some(failure) = own.and_then(|rollout| rollout.failure.clone()) {
            return findings.blame_version(failure);
        }
        if let Some(rollout) = self.rollout_with_pause(service) {
            findings.is_paused = true;
            findings.is_unsettled |= rollout.is_active() && rollout.pause != Some(Pause::Reached);
            return;
        }
        for planned in units {
            let name = &planned.name;
            let Some(unit) = self.cluster.units.get(name) else {
                findings
                    .failures
                    .push(failure(name, "another client has destroyed it"));
                continue;
            };
            if rollout.is_some_and(|rollout| rollout.next_version(name).is_some()) {
                findings.is_unsettled = true;
            } else if unit.hash != planned.hash {
                // look for a failure in the present rollout, which may have taken over from this
                // deployment's
                match rollout.and_then(|rollout| failure_with(rollout, planned)) {
                    Some(failure) => findings.blame_version(failure),
                    None => findings
                        .failures
                        .push(failure(name, "another client has replaced it")),
                }
            } else if unit.desired != planned.desired() {
                let reason = format!(
                    "another client has set its desired state to {}",
                    unit.desired
                );
                findings.failures.push(failure(name, reason));
            } else if planned.action != Action::Adopt {
                let target = own.and_then(|rollout| first_target(rollout, name));
                self.check_health(unit, planned, target, findings);
            }
        }
    }

    /// Adds the health of a unit whose record is as planned to `findings`. `target` is the unit's
    /// entry in this deployment's rollout, if it has one.
    ///
    /// The rollout has judged its targets already, except for those that no machine could run. Such
    /// a target is judged here, but its being pending does not count against the version. A global
    /// unit has one target per machine, and is always left to the rollout.
    fn check_health(
        &mut self,
        unit: &Unit,
        planned: &DeployedUnit,
        target: Option<&TargetUpdate>,
        findings: &mut Findings,
    ) {
        let is_judged =
            target.is_some_and(|target| target.state != Progress::Pending || unit.may_be_global());
        if is_judged {
            return;
        }
        let name = &planned.name;
        // as with `fleetctl start`, only a service must prove that it keeps running
        let file = self
            .file(unit.hash)
            .filter(|_| name.unit_type() == UnitType::Service);
        let policy = file.map(|file| UpdatePolicy::from_unit_file(name, file));
        let settle_time = policy.map_or(Duration::ZERO, |policy| policy.settle_time);
        match self.observer.judge(unit, settle_time) {
            Verdict::Healthy => {}
            Verdict::Unsettled => findings.is_unsettled = true,
            Verdict::Failed(failure) => findings.blame_version(failure),
            Verdict::Pending(failure) => {
                findings.failures.push(failure);
                findings.is_version_broken |=
                    target.is_none() && has_working_previous_version(planned);
            }
        }
    }

    /// Grants a new service a second attempt if pruned services run on its machines: one of them may
    /// hold its port or its lock. They are stopped for that attempt. Returns whether it is granted.
    pub(super) fn displace(&mut self, group: usize) -> bool {
        let is_job = |unit: &DeployedUnit| {
            let file = self.file(unit.hash);
            file.is_none_or(|file| Kind::of(&unit.name, file).is_job())
        };
        let units = || self.layout.units(group);
        let is_new_service =
            units().all(|unit| !has_working_previous_version(unit) && !is_job(unit));
        if !is_new_service || self.is_second_attempt(group) {
            return false;
        }
        let states = units().flat_map(|unit| self.observer.states(&unit.name));
        let machines: BTreeSet<&MachineId> = states.map(|(machine, _)| machine).collect();
        let is_neighbor = |unit: &&DeployedUnit| {
            let mut states = self.observer.states(&unit.name);
            states.any(|(machine, state)| {
                // also count a stopped unit that is inherited: a replaced deployment may have
                // stopped it for this service
                machines.contains(machine) && (state.occupies_machine() || unit.inherited)
            })
        };
        let services: BTreeSet<UnitName> = self
            .layout
            .removals()
            .filter(|unit| unit.action == Action::Remove && !is_job(unit))
            // skip the units that are predecessors of a group already
            .filter(|unit| self.deployment.group_of(unit).is_none())
            .filter(is_neighbor)
            .map(|unit| Rollout::service(&unit.name))
            .collect();
        let displaced = &mut self.deployment.displaced;
        if services.is_empty() || displaced.len() + services.len() > MAX_DISPLACED {
            return false;
        }
        displaced.extend(services.into_iter().map(|service| (service, group)));
        true
    }

    pub(super) fn is_second_attempt(&self, group: usize) -> bool {
        self.deployment
            .displaced
            .values()
            .any(|displacing| *displacing == group)
    }
}

/// Whether a unit had another version that worked.
fn has_working_previous_version(unit: &DeployedUnit) -> bool {
    let before = unit.before.as_ref();
    before.is_some_and(|before| {
        before.hash != unit.hash && before.state != DesiredState::Inactive && !before.down
    })
}

/// The failure of a rollout that was to give a unit its new version.
fn failure_with(rollout: &Rollout, unit: &DeployedUnit) -> Option<Failure> {
    let is_of_version =
        first_target(rollout, &unit.name).is_some_and(|target| target.to == unit.hash);
    rollout.failure.clone().filter(|_| is_of_version)
}
