//! Turns the placements of a pass into changes to assignments and targets.
//!
//! An *assignment* is a unit's entry in a machine's schedule. The *target* names the one machine of
//! a unit that is not global. An *unassigned copy* is a unit that a machine reports although its
//! schedule does not list it.

use model::boot_order::{self, Transition};
use model::{Assignment, Change, DesiredState, EvictionReason, MachineId, Order};

use crate::pass::Pass;
use crate::snapshot::{MachineKey, Unit, UnitKey};

impl Pass<'_> {
    /// Changes to the units that may need any, in [`boot_order`], and otherwise in order of name.
    pub(super) fn unit_changes(&mut self) -> Vec<Change> {
        // whether an unassigned copy is removed depends on its machine, too
        self.work.units.extend(&self.snapshot.unassigned_units);
        let changed = self.work.units.iter().copied();
        let (keys, changes): (Vec<_>, Vec<_>) = self
            .snapshot
            .units
            .sorted_by_name(changed)
            .into_iter()
            .map(|key| (key, UnitDiff::new(self, key).changes()))
            .filter(|(_, changes)| !changes.is_empty())
            .unzip();
        let transitions = Vec::from_iter(keys.iter().map(|&key| self.transition(key)));
        let mut ranks = boot_order::ranks(&transitions);
        // Assign a unit first if its `VolumeMode=` brings a shared volume to the machine. The
        // machine learns from it that the volume's other units must wait for the data.
        for (rank, &key) in ranks.iter_mut().zip(&keys) {
            let mut machines = self.placements.machines_of(key);
            if self.snapshot.sharers(key).next().is_some()
                && machines.any(|machine| self.snapshot.brings_volume(key, machine))
            {
                *rank = isize::MIN;
            }
        }
        let ordered = boot_order::sorted(changes, ranks);
        ordered.into_iter().flatten().collect()
    }

    fn transition(&self, key: UnitKey) -> Transition<'_> {
        let unit = &self.snapshot.units[key];
        let file = unit
            .unit_files()
            .find_map(|hash| self.cluster.files.get(&hash));
        Transition {
            unit: &unit.name,
            file: file.map(|record| &*record.file),
            desired: unit
                .record
                .as_ref()
                .map_or(DesiredState::Inactive, |record| record.desired),
        }
    }

    /// What a machine should do for a unit that is placed there.
    pub(crate) fn assignment(&self, key: UnitKey, machine: MachineKey) -> Option<Assignment> {
        let unit = &self.snapshot.units[key];
        let record = unit.record.as_ref()?;
        let has_file = unit.spec.as_ref()?.requirements.is_some();
        // without the new unit file the machine keeps the one that it has
        let current = unit.assignment(machine).filter(|_| !has_file);
        let rollout_versions = self.snapshot.rollout_versions.get(&key);
        let machine_id = &self.snapshot.machines[machine].id;
        let rollout_version = rollout_versions.and_then(|versions| versions.get(machine_id));
        let version = rollout_version.copied().unwrap_or(record.hash);
        let rollout_orders = self.snapshot.rollout_orders.get(&key);
        let rollout_order = rollout_orders.and_then(|orders| orders.get(machine_id));
        Some(Assignment {
            hash: current.map_or(version, |current| current.hash),
            desired: record.desired,
            start_request: record.start_request,
            order: Order::latest(record.order, rollout_order.copied()),
        })
    }
}

/// One unit as the records have it, and as the pass decided.
pub(super) struct UnitDiff<'a> {
    pass: &'a Pass<'a>,
    key: UnitKey,
    unit: &'a Unit,
}

impl<'a> UnitDiff<'a> {
    pub(super) fn new(pass: &'a Pass<'_>, key: UnitKey) -> Self {
        let unit = &pass.snapshot.units[key];
        UnitDiff { pass, key, unit }
    }

    fn changes(&self) -> Vec<Change> {
        match &self.unit.spec {
            // A unit without a spec should run nowhere. But if its record was lost and not
            // destroyed, it is left alone.
            None if self.unit.is_orphaned() => Vec::new(),
            // the module `templates` assigns templates
            None if self.unit.name.is_template() => {
                self.clear_unassigned_target().into_iter().collect()
            }
            None => self.remove_everywhere(),
            Some(spec) if spec.global => self.assign_everywhere(),
            Some(_) => self.assign_to_one(),
        }
    }

    /// The unit should run nowhere. Unassigned copies are removed only if a client has destroyed
    /// them: the record may be that of a backup.
    fn remove_everywhere(&self) -> Vec<Change> {
        let copies = if self.unit.destroyed {
            self.unassigned_copies()
        } else {
            Vec::new()
        };
        self.assigned_machines()
            .into_iter()
            .chain(copies)
            .map(|machine| self.unassign(machine, EvictionReason::NotDesired))
            .chain(self.clear_unassigned_target())
            .collect()
    }

    /// A global unit is assigned to every machine that it was placed on, and to no other.
    fn assign_everywhere(&self) -> Vec<Change> {
        let is_placed = |machine: MachineKey| self.pass.placements.is_on(self.key, machine);
        let left = self
            .assigned_machines()
            .into_iter()
            .chain(self.unassigned_copies())
            .filter(|&machine| !is_placed(machine));
        let placed = self.sorted_by_id(self.pass.placements.machines_of(self.key));
        // A unit that has become global must lose its target. If it leaves that machine, the
        // unassignment clears the target.
        let leaves_target = self
            .unit
            .assigned_target()
            .is_some_and(|target| !is_placed(target));
        let must_clear_target = self.unit.target.is_some() && !leaves_target;
        let removals = left.map(|machine| self.unassign(machine, self.eviction_reason(machine)));
        let assignments = placed
            .into_iter()
            .filter_map(|machine| self.assign(machine));
        removals
            .chain(assignments)
            .chain(must_clear_target.then(|| self.clear_target()))
            .collect()
    }

    /// The unit moves from its old machine to its new one. Assignments elsewhere are removed, and
    /// unassigned copies as soon as the unit has a machine.
    fn assign_to_one(&self) -> Vec<Change> {
        let from = self.unit.assigned_target();
        let to = self.pass.placements.machine_of(self.key);
        let is_stray = |&machine: &MachineKey| Some(machine) != from && Some(machine) != to;
        let strays = self.assigned_machines().into_iter().filter(is_stray);
        let copies = self
            .unassigned_copies()
            .into_iter()
            .filter(|machine| to.is_some() && is_stray(machine));
        strays
            .map(|machine| self.unassign(machine, self.eviction_reason(machine)))
            .chain(copies.map(|machine| self.unassign(machine, EvictionReason::NotDesired)))
            .chain(self.move_between(from, to))
            .collect()
    }

    fn move_between(&self, from: Option<MachineKey>, to: Option<MachineKey>) -> Option<Change> {
        match (from, to) {
            (Some(from), Some(to)) if from != to => Some(Change::Move {
                unit: self.unit.name.clone(),
                from: self.id(from),
                to: self.id(to),
                assignment: self.pass.admitted_assignment(self.key, to)?,
                reason: self.eviction_reason(from),
                order_removal: self.needs_removal_order(from),
            }),
            (Some(from), None) => Some(self.unassign(from, self.eviction_reason(from))),
            (_, Some(to)) => self.assign(to),
            (None, None) => self.clear_unassigned_target(),
        }
    }

    /// The assignment that a machine needs, unless the records have it.
    fn assign(&self, machine: MachineKey) -> Option<Change> {
        let global = self.unit.is_global();
        let assignment = self.pass.admitted_assignment(self.key, machine)?;
        let has_target = global || self.unit.target == Some(machine);
        let is_recorded = has_target && self.unit.assignment(machine) == Some(&assignment);
        (!is_recorded).then(|| Change::Assign {
            unit: self.unit.name.clone(),
            machine: self.id(machine),
            assignment,
            global,
        })
    }

    pub(super) fn unassign(&self, machine: MachineKey, reason: EvictionReason) -> Change {
        Change::Unassign {
            unit: self.unit.name.clone(),
            machine: self.id(machine),
            reason,
            clear_target: self.unit.target == Some(machine),
            order_removal: self.needs_removal_order(machine),
        }
    }

    fn eviction_reason(&self, machine: MachineKey) -> EvictionReason {
        if !self.pass.snapshot.machines[machine].is_member() {
            return EvictionReason::MachineLost;
        }
        match self.pass.evictions.get(&(self.key, machine)) {
            Some(refusal) => EvictionReason::Refused(refusal.clone()),
            None => EvictionReason::NotDesired,
        }
    }

    /// Whether the machine must be told to remove the unit, because it has the unit or may return
    /// with it. A unit that is merely missing from the schedule keeps running. A leaving machine
    /// removes its units by itself.
    fn needs_removal_order(&self, machine: MachineKey) -> bool {
        let snapshot = self.pass.snapshot;
        let machine = &snapshot.machines[machine];
        if machine.is_member() {
            return !machine.is_leaving();
        }
        let departure = snapshot.departures.get(&machine.id);
        departure.is_some_and(|departure| departure.may_return(snapshot.departures.now))
    }

    /// Deletes a target on a machine without an assignment.
    fn clear_unassigned_target(&self) -> Option<Change> {
        let is_unassigned = self.unit.target.is_some() && self.unit.assigned_target().is_none();
        is_unassigned.then(|| self.clear_target())
    }

    fn clear_target(&self) -> Change {
        Change::ClearTarget {
            unit: self.unit.name.clone(),
        }
    }

    fn assigned_machines(&self) -> Vec<MachineKey> {
        let assignments = self.unit.assignments.iter();
        self.sorted_by_id(assignments.map(|&(machine, _)| machine))
    }

    fn unassigned_copies(&self) -> Vec<MachineKey> {
        let machines = &self.pass.snapshot.machines;
        let copies = self.unit.unassigned_copies();
        self.sorted_by_id(
            copies.filter(|&machine| {
                machines[machine].is_member() && !machines[machine].is_leaving()
            }),
        )
    }

    fn sorted_by_id(&self, machines: impl Iterator<Item = MachineKey>) -> Vec<MachineKey> {
        self.pass.snapshot.machines.sorted_by_id(machines)
    }

    fn id(&self, machine: MachineKey) -> MachineId {
        self.pass.snapshot.machines[machine].id.clone()
    }
}
