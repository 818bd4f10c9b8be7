//! The instances of a service, and whether the service can count on them.
//!
//! The instances are the launched units of a template, or the copies of a global unit. While a template
//! is being renamed, those of both names belong to one service.
//!
//! A version is *on trial* while a rollout waits for it to become healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::time::Duration;

use model::deployment::{Content, DeployedUnit, GroupState};
use model::rollout::TargetUpdate;
use model::{
    Activity, Cluster, DesiredState, MachineId, Phase, Progress, Readiness, Rollout, Unit,
    UnitState, Verb,
};
use unitfile::{UnitName, UnitType};

use crate::cause::Cause;
use crate::dependencies::{dependencies, state};
use crate::wait::{DOWN_LIMIT, STARTING_LIMIT};

/// The units that stop on each machine.
pub(crate) type Stops = BTreeMap<MachineId, BTreeSet<UnitName>>;

/// Returns the readiness that a plan in the making gives to a unit, if it changes it.
pub(crate) type Planned<'a> = &'a dyn Fn(&UnitName) -> Option<Readiness>;

/// An instance, with the readiness that its service can count on.
pub(crate) struct Instance<'a> {
    pub(crate) unit: UnitName,
    pub(crate) machine: Option<&'a MachineId>,
    /// `Starting` if a stop is on its way to the instance, or its version is on trial. `Idle` if it
    /// cannot become ready without an operator.
    pub(crate) readiness: Readiness,
}

/// Finds and judges instances for one stop.
#[derive(Clone, Copy)]
pub(crate) struct Instances<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) planned: Planned<'a>,
    /// The stops that the same plan has already allowed.
    pub(crate) admitted: Option<&'a Stops>,
    pub(crate) cause: Cause<'a>,
}

impl<'a> Instances<'a> {
    /// Whether the stop takes a ready instance from a service.
    pub(crate) fn is_lost_by_stop(self, name: &UnitName, machine: &MachineId) -> bool {
        self.cluster.units.get(name).is_some_and(is_instance)
            && !self.is_stopped_by_plan(name, machine)
            && state(self.cluster, name, machine).is_some_and(UnitState::is_ready)
    }

    /// Whether the old copy of a unit keeps running until the new one is ready.
    pub(crate) fn starts_first(self, name: &UnitName) -> bool {
        let requirements = self
            .cluster
            .units
            .get(name)
            .and_then(|it| it.requirements.as_ref());
        matches!(self.cause, Cause::Move | Cause::Drain | Cause::Eviction)
            && requirements.is_some_and(|it| it.start_first)
    }

    /// How long a stop waits for `other` to start.
    ///
    /// `restart web@1` is often a repair, so it waits only briefly for a starting `web@2`. It waits
    /// as long as any other stop if a restart, an update, a drain or a reboot may be why `web@2` is
    /// starting.
    pub(crate) fn time_to_start(self, other: &Instance<'_>) -> Duration {
        let cluster = self.cluster;
        let is_restarted = |name: &UnitName| {
            let order = cluster.units.get(name).and_then(|it| it.order);
            order.is_some_and(|it| it.verb == Verb::Restart) || self.rollout(name).is_some()
        };
        let is_planned_start = |machine| {
            is_restarted(&other.unit)
                || dependencies(cluster, machine, &other.unit).any(|(name, _)| is_restarted(name))
                || cluster.cordons.values().any(|it| it.drain.is_some())
                || cluster.reboot.iter().any(|it| it.machine().is_some())
        };
        match self.cause {
            Cause::Restart if !other.machine.is_some_and(is_planned_start) => DOWN_LIMIT,
            _ => STARTING_LIMIT,
        }
    }

    fn is_stopped_by_plan(self, unit: &UnitName, machine: &MachineId) -> bool {
        let admitted = self.admitted.and_then(|it| it.get(machine));
        (self.planned)(unit).is_some() || admitted.is_some_and(|it| it.contains(unit))
    }

    /// The instances of a unit's service, including the unit.
    pub(crate) fn beside(self, unit: &UnitName) -> impl Iterator<Item = Instance<'a>> + use<'a> {
        let service = Rollout::service(unit);
        let own = self.of_service(&service);
        // look for a rename lazily: callers stop as soon as they have found enough ready instances
        own.chain(once(service).flat_map(move |service| self.of_rename(&service)))
    }

    /// Returns the instances of a service in reverse order of name. Operations go through a service
    /// in order of name, so the last instance is most likely ready.
    fn of_service(self, service: &UnitName) -> impl Iterator<Item = Instance<'a>> + use<'a> {
        let start = if service.is_template() {
            format!("{}@", service.prefix())
        } else {
            service.to_string()
        };
        // without a template, only the first of these units is meant
        let is_meant = {
            let service = service.clone();
            move |name: &UnitName| service.is_template() || *name == service
        };
        let units = self
            .cluster
            .units
            .with_prefix(&start)
            .rev()
            .filter(move |(name, _)| is_meant(name));
        let unit_type = service.unit_type();
        units
            .map(|(_, unit)| unit)
            .filter(move |unit| is_instance(unit) && unit.name.unit_type() == unit_type)
            .flat_map(move |unit| self.copies(unit))
    }

    /// Returns one instance for a plain unit, and one for each machine of a global unit.
    fn copies(self, unit: &'a Unit) -> impl Iterator<Item = Instance<'a>> + use<'a> {
        let target = self.cluster.targets.get(&unit.name);
        let is_global = unit.is_global(target.is_some());
        let schedules = is_global.then_some(&self.cluster.schedule);
        let global_machines = schedules
            .into_iter()
            .flat_map(|schedules| schedules.iter().rev())
            .filter(move |(_, units)| units.contains_key(&unit.name))
            .map(|(machine, _)| Some(machine));
        // a pending unit is an instance too, with `None` as its machine
        let plain_machine = (!is_global).then_some(target);
        let machines = global_machines.chain(plain_machine);
        machines.map(move |machine| {
            let recorded = || Some(self.readiness(unit, machine?));
            let readiness = (self.planned)(&unit.name).or_else(recorded);
            Instance {
                unit: unit.name.clone(),
                machine,
                readiness: readiness.unwrap_or(Readiness::Idle),
            }
        })
    }

    /// Judges a unit on the machine `id`. Only `Ready` counts as serving. A stop of the last ready
    /// instance waits for a `Starting` one, briefly for a `Down` one, and not for an `Idle` one.
    fn readiness(self, unit: &Unit, id: &MachineId) -> Readiness {
        let cluster = self.cluster;
        if cluster.reboot.iter().any(|it| it.takes_down(id)) {
            return Readiness::Starting;
        }
        let Some(machine) = cluster.machines.get(id) else {
            // The machine has just been lost. Reboots and evictions are planned before the
            // scheduler has found another machine for the unit, so they count it as starting.
            let is_news = !cluster.lost_machines.contains_key(id);
            return match self.cause {
                Cause::Reboot { .. } | Cause::Eviction if is_news => Readiness::Starting,
                _ => Readiness::Idle,
            };
        };
        // the state is about to end with its machine, or may be out of date
        let is_reliable = !machine.leaving && !machine.restarting;
        let Some(state) = state(cluster, &unit.name, id).filter(|_| is_reliable) else {
            return Readiness::Starting;
        };
        if self.is_changing(&unit.name, id, state)
            || (state.readiness() == Readiness::Down && self.is_due(&unit.name, id))
            || self.is_interrupted_by_dependency(&unit.name, id, state)
        {
            return Readiness::Starting;
        }
        let is_rescheduled = unit
            .requirements
            .iter()
            .any(|it| it.reschedule_after.is_some());
        match state.activity() {
            Activity::Loaded | Activity::Stopping => Readiness::Starting,
            Activity::Failed if is_rescheduled => Readiness::Down,
            Activity::Failed | Activity::Exited | Activity::Stopped => Readiness::Idle,
            activity => activity.readiness(),
        }
    }

    /// Whether a dependency takes a unit down for a while. If `web` requires `db`, that lasts from
    /// when `db` is about to restart, although `web` is still ready, until `web` starts again.
    fn is_interrupted_by_dependency(
        self,
        unit: &UnitName,
        machine: &MachineId,
        state: &UnitState,
    ) -> bool {
        dependencies(self.cluster, machine, unit).any(|(dependency, its_state)| {
            if self.is_between_runs(dependency, machine, its_state) {
                return true;
            }
            let is_up_or_in_transition =
                its_state.occupies_machine() || its_state.activity().is_transitional();
            if !is_up_or_in_transition {
                return false;
            }
            let will_bring_unit_back = state.activity() == Activity::DependencyStopped
                && its_state.readiness() != Readiness::Down;
            will_bring_unit_back || self.is_changing(dependency, machine, its_state)
        })
    }

    /// Whether a machine is about to start a unit that it has stopped. It may not have reported yet that
    /// the unit's dependents have stopped too.
    fn is_between_runs(self, unit: &UnitName, machine: &MachineId, state: &UnitState) -> bool {
        let schedule = self.cluster.schedule.get(machine);
        let assignment = schedule.and_then(|units| units.get(unit));
        assignment.is_some_and(|assignment| assignment.desired == DesiredState::Launched)
            && state.current_state == DesiredState::Loaded
            && state.problem.is_empty()
    }

    /// Whether a stop is on its way to a unit, or its version is on trial. This reads the
    /// assignment, because a change to the unit's record may itself be waiting for the budget.
    fn is_changing(self, unit: &UnitName, machine: &MachineId, state: &UnitState) -> bool {
        let Some(assignment) = self
            .cluster
            .schedule
            .get(machine)
            .and_then(|it| it.get(unit))
        else {
            return self.cluster.is_removal_ordered(machine, unit);
        };
        // while the old version serves no clients, a ready target counts as available even on trial
        let is_out_of_service = matches!(self.cause, Cause::Rollout(rollout) if rollout.is_out_of_service && rollout.failure.is_none());
        let is_on_trial = self
            .target(unit, machine)
            .is_some_and(|(_, target)| target.state.is_on_trial());
        let awaits_new_version = state.hash != assignment.hash && !state.is_stuck();
        let awaits_restart = assignment
            .order
            .is_some_and(|order| order.verb == Verb::Restart && state.order.serial < order.serial);
        self.is_stopped_by_plan(unit, machine)
            || self.cluster.is_data_being_replaced(unit)
            || (is_on_trial && !is_out_of_service)
            || awaits_new_version
            || awaits_restart
    }

    /// Whether a rollout is yet to change a unit. It begins with the targets that are not ready.
    fn is_due(self, unit: &UnitName, machine: &MachineId) -> bool {
        self.target(unit, machine)
            .is_some_and(|(rollout, target)| match rollout.phase {
                Phase::Restoring => target.current != target.from,
                // this rollout waits for an earlier restart, which may be the one that asks the
                // budget
                Phase::Requested if rollout.turn > 0 => false,
                _ => target.state == Progress::Waiting && !rollout.is_paused(),
            })
    }

    fn target(
        self,
        unit: &UnitName,
        machine: &MachineId,
    ) -> Option<(&'a Rollout, &'a TargetUpdate)> {
        let rollout = self.rollout(unit)?;
        Some((rollout, rollout.target_on(unit, machine)?))
    }

    /// The unfinished rollout of a unit's service.
    fn rollout(self, unit: &UnitName) -> Option<&'a Rollout> {
        let rollout = match self.cause {
            Cause::Rollout(rollout) if rollout.open_targets_of(unit).next().is_some() => rollout,
            _ => self.cluster.rollouts.get(&Rollout::service(unit))?,
        };
        rollout.is_active().then_some(rollout)
    }

    /// During a rename, returns the instances that a service has under its other name. If `old@1`
    /// is no longer launched and `new@1` not yet, `new@1` is included as starting.
    fn of_rename(self, service: &UnitName) -> Vec<Instance<'a>> {
        let mut instances = Vec::new();
        for deployment in self.cluster.sets.values().filter_map(|set| set.active()) {
            let is_renaming = |state: &GroupState| {
                matches!(state, GroupState::TakingOver | GroupState::Withdrawing)
            };
            if !service.is_template() || !deployment.groups.iter().any(is_renaming) {
                continue;
            }
            let content = self
                .cluster
                .deployment_content(deployment)
                .unwrap_or_default();
            let group = content.unit(service.as_str()).and_then(|it| it.group);
            if let Some(group) = group.filter(|group| is_renaming(&deployment.group_state(*group)))
            {
                instances.extend(self.of_group(&content, group, service));
            }
        }
        instances
    }

    /// Does the work of `of_rename` for one group. Only a group with exactly one new and one pruned
    /// service counts as a rename.
    fn of_group(self, content: &Content, group: usize, service: &UnitName) -> Vec<Instance<'a>> {
        let members = content
            .units
            .iter()
            .filter(|unit| unit.group == Some(group));
        let (new, old): (Vec<&DeployedUnit>, Vec<_>) =
            members.partition(|unit| unit.exists_afterwards());
        let services = |units: &[&DeployedUnit]| {
            BTreeSet::from_iter(units.iter().map(|unit| Rollout::service(&unit.name)))
        };
        let (new_services, old_services) = (services(&new), services(&old));
        if (new_services.len(), old_services.len()) != (1, 1) {
            return Vec::new();
        }
        let is_launched =
            |unit: &&&DeployedUnit| self.cluster.units.get(&unit.name).is_some_and(is_instance);
        let launched = new.iter().chain(&old).filter(is_launched);
        let launched = BTreeSet::from_iter(launched.map(|unit| unit.name.instance()));
        let between_names = new.iter().filter(|unit| {
            let instance = unit.name.instance();
            let has_old_name = || old.iter().any(|old| old.name.instance() == instance);
            unit.state == DesiredState::Launched && !launched.contains(&instance) && has_old_name()
        });
        let between_names = between_names.map(|unit| Instance {
            unit: unit.name.clone(),
            machine: None,
            readiness: Readiness::Starting,
        });
        let others = new_services
            .iter()
            .chain(&old_services)
            .filter(|other| *other != service);
        others
            .flat_map(|other| self.of_service(other))
            .chain(between_names)
            .collect()
    }
}

/// Whether a unit is to take requests: a launched service that is no job, or a socket.
fn is_instance(unit: &Unit) -> bool {
    unit.desired == DesiredState::Launched
        && matches!(unit.name.unit_type(), UnitType::Service | UnitType::Socket)
        && unit.requirements.as_ref().is_some_and(|it| !it.is_job)
}
