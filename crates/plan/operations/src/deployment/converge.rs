//! Which records and rollouts bring units to a version.
//!
//! A running unit gets its version from a rollout; the record of any other unit is written
//! directly. The methods only collect writes. Those that return a `bool` return true once the
//! records need no further write, so the planner calls them again in each round until then.

use std::sync::Arc;

use model::deployment::{DeployedUnit, Failure, Write};
use model::rollout::{TargetId, TargetUpdate, joins_rollout, needs_rollout};
use model::{DesiredState, MachineId, Progress, Requirements, Rollout, Unit, UnitRecord, Version};
use unitfile::{Hash, UnitFile, UnitName};

use super::run::Run;
use crate::observe::failure;

/// How many records one step writes. The leader schedules between two steps.
const MAX_WRITES: usize = 2_000;

/// Whether units get their new versions, or their previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Back,
}

/// What an existing unit is to become.
#[derive(Clone)]
pub(super) struct Goal<'a> {
    pub(super) unit: &'a Unit,
    pub(super) planned: &'a DeployedUnit,
    pub(super) hash: Hash,
    pub(super) desired: DesiredState,
    pub(super) set: Option<Arc<str>>,
}

impl Goal<'_> {
    /// Whether the unit lacks the version, or the service's `previous` rollout must be replaced.
    /// For example, web@2 has its goal v1, but that rollout is about to give it v2. A paused
    /// rollout is replaced even if it leads to the goal, because it would never end.
    fn needs_update(&self, previous: Option<&Rollout>) -> bool {
        let must_be_replaced = |rollout: &Rollout| {
            let next = rollout.next_version(&self.unit.name);
            next.is_some_and(|next| next != self.hash || rollout.is_paused())
        };
        self.hash != self.unit.hash || previous.is_some_and(must_be_replaced)
    }
}

impl<'a> Run<'a, '_> {
    /// Requests what the units of a service lack. Returns whether the records have it all; a rollout
    /// may still be running then.
    ///
    /// # Errors
    /// If the rollout is too large.
    pub(super) fn converge(
        &mut self,
        service: &UnitName,
        goals: &[Goal<'a>],
        direction: Direction,
    ) -> Result<bool, Failure> {
        let id = match direction {
            Direction::Forward => Arc::clone(&self.deployment.id),
            Direction::Back => self.deployment.withdrawal_id(),
        };
        let latest = self.cluster.rollouts.get(service);
        // an earlier round of this deployment may have written the rollout already
        if let Some(own) = latest.filter(|rollout| rollout.id == id) {
            // the promotion of a canary clears `canary`
            let must_resume = own.pause.is_some() && !self.deployment.canary;
            if must_resume {
                self.resume(service, own);
            }
            let are_current = self.update_unit_records(goals, direction, Some(own));
            return Ok(are_current && !must_resume);
        }
        let Some(mut rollout) = self.new_rollout(id, goals, latest) else {
            return Ok(self.update_unit_records(goals, direction, None));
        };
        rollout.pause = match direction {
            Direction::Forward => self.pause(),
            Direction::Back => None,
        };
        let too_large = |error| failure(service, format!("cannot be updated: {error}"));
        rollout.check_size().map_err(too_large)?;
        self.write(|| Write::Rollout {
            service: service.clone(),
            revision: latest.map_or(0, |latest| latest.revision),
            rollout: rollout.clone(),
        });
        self.update_unit_records(goals, direction, Some(&rollout));
        Ok(false)
    }

    /// Gives each unit the record for its goal. Returns whether all have that already.
    fn update_unit_records(
        &mut self,
        goals: &[Goal<'a>],
        direction: Direction,
        rollout: Option<&Rollout>,
    ) -> bool {
        let mut are_current = true;
        for goal in goals {
            let is_target = rollout.is_some_and(|rollout| has_target(rollout, &goal.unit.name));
            are_current &= self.update(goal.unit, self.record_of(goal, direction, is_target));
        }
        are_current
    }

    /// The rollout that the running units of a service need; none if all can be written at once.
    fn new_rollout(
        &self,
        id: Arc<str>,
        goals: &[Goal<'a>],
        previous: Option<&Rollout>,
    ) -> Option<Rollout> {
        let cluster = self.cluster;
        let changed = goals.iter().filter(|goal| goal.needs_update(previous));
        let changed = changed.filter_map(|goal| Some((goal, self.file(goal.hash)?)));
        let (needing, others): (Vec<_>, Vec<_>) = changed.partition(|(goal, file)| {
            needs_rollout(cluster, goal.unit, file, goal.desired, previous)
        });
        if needing.is_empty() {
            return None;
        }
        let others = others.into_iter();
        let joining = others.filter(|(goal, file)| joins_rollout(goal.unit, file, goal.desired));
        let author = Arc::clone(&self.deployment.author);
        let mut rollout = Rollout::new(id, author, self.deployment.time);
        for (goal, file) in needing.into_iter().chain(joining) {
            rollout.add_update(cluster, goal.unit, (goal.hash, Some(file)), previous);
        }
        if let Some(previous) = previous {
            rollout.continue_from(previous);
        }
        // `continue_from` has taken over the targets of `previous`. A target that this deployment
        // removes, such as a surplus instance, is to keep its old version until then.
        for (id, target) in &mut rollout.targets {
            let planned = self.layout.content.unit(id.unit.as_str());
            if planned.is_some_and(|planned| !planned.exists_afterwards()) {
                (target.to, target.state) = (target.from, Progress::Waiting);
            }
        }
        Some(rollout)
    }

    /// The record for a goal. The target of a rollout gets its version from the rollout.
    fn record_of(&self, goal: &Goal<'_>, direction: Direction, is_target: bool) -> UnitRecord {
        let mut record = UnitRecord::from(goal.unit);
        record.desired = goal.desired;
        record.set.clone_from(&goal.set);
        let sets_version = record.hash != goal.hash && !is_target;
        match direction {
            Direction::Forward => {
                record.start_request = record.start_request.max(goal.planned.start_request);
                if sets_version {
                    record.replace_version(self.version(goal.hash));
                }
            }
            Direction::Back if sets_version => record.restore_version(goal.hash),
            Direction::Back => record.forget_version(goal.planned.hash),
        }
        record
    }

    /// Creates a unit. If it replaces a pruned unit, it starts on that unit's machine.
    pub(super) fn create(&mut self, unit: &DeployedUnit, desired: DesiredState) {
        if self.writes.len() >= MAX_WRITES {
            return;
        }
        let mut record = UnitRecord::new(unit.hash, desired);
        record.set = Some(Arc::clone(self.set));
        record.replace_version(self.version(unit.hash));
        self.writes.push(Write::Unit {
            name: unit.name.clone(),
            from: None,
            to: Some(record),
            machine: self.machine_of_predecessor(unit).cloned(),
        });
    }

    /// The machine of the pruned unit that a new unit replaces: for `new@2`, that of `old@2`.
    fn machine_of_predecessor(&self, unit: &DeployedUnit) -> Option<&'a MachineId> {
        let predecessors = self.predecessors(unit.group?);
        let is_like =
            |old: &&&DeployedUnit| old.name.instance().is_some() == unit.name.instance().is_some();
        let first = &predecessors.iter().find(is_like)?.name;
        let predecessor = match unit.name.instance() {
            Some(instance) => format!("{}@{instance}.{}", first.prefix(), first.suffix()),
            None => first.to_string(),
        };
        let is_global = Requirements::from_unit_file(&unit.name, self.file(unit.hash)?).global;
        let machine = self.cluster.targets.get(predecessor.as_str());
        machine.filter(|_| !is_global && unit.state != DesiredState::Inactive)
    }

    /// Gives a unit a desired state. Returns whether it has that already.
    pub(super) fn set_desired(&mut self, unit: &Unit, desired: DesiredState) -> bool {
        let record = UnitRecord::from(unit);
        self.update(unit, UnitRecord { desired, ..record })
    }

    /// Gives a unit a record. Returns whether it has that already.
    pub(super) fn update(&mut self, unit: &Unit, record: UnitRecord) -> bool {
        let is_current = record == UnitRecord::from(unit);
        if !is_current {
            self.write_unit(unit, Some(record));
        }
        is_current
    }

    /// Destroys a unit of the set. Returns whether it is gone from the records and the machines, or
    /// no longer belongs to this set.
    pub(super) fn destroy(&mut self, name: &UnitName) -> bool {
        match self.cluster.units.get(name) {
            Some(unit) if self.owns(unit) => {
                self.write_unit(unit, None);
                false
            }
            Some(_) => true,
            None => self.observer.is_removed(name),
        }
    }

    pub(super) fn owns(&self, unit: &Unit) -> bool {
        unit.set.as_ref() == Some(self.set)
    }

    fn write_unit(&mut self, unit: &Unit, to: Option<UnitRecord>) {
        self.write(|| Write::Unit {
            name: unit.name.clone(),
            from: Some(UnitRecord::from(unit)),
            to,
            machine: None,
        });
    }

    /// Adds a write, unless the step is full.
    pub(super) fn write(&mut self, write: impl FnOnce() -> Write) {
        if self.writes.len() < MAX_WRITES {
            self.writes.push(write());
        }
    }

    pub(super) fn file(&self, hash: Hash) -> Option<&'a UnitFile> {
        self.cluster.files.get(&hash).map(|record| &*record.file)
    }

    pub(super) fn version(&self, hash: Hash) -> Version {
        Version {
            hash,
            time: self.deployment.time,
            author: Arc::clone(&self.deployment.author),
            unknown_fields: model::UnknownFields::default(),
        }
    }
}

/// Whether a rollout changes a unit, or has changed it.
pub(super) fn has_target(rollout: &Rollout, unit: &UnitName) -> bool {
    first_target(rollout, unit).is_some()
}

/// The update of a unit, or that on the first machine of a global one.
pub(super) fn first_target<'r>(rollout: &'r Rollout, unit: &UnitName) -> Option<&'r TargetUpdate> {
    let first = TargetId {
        unit: unit.clone(),
        machine: None,
    };
    let (id, update) = rollout.targets.range(first..).next()?;
    (id.unit == *unit).then_some(update)
}
