//! What the planner remembers between plans.
//!
//! A plan for 100,000 units takes about a second when it starts from nothing. The cache keeps the
//! snapshot and the placements, and works out from the changed records what the next plan has to look
//! at ([`Work`]): usually one unit and one machine, which takes a tenth of a millisecond. No other
//! file knows about earlier plans, and planning from nothing gives the same result, except that the
//! waits for the disruption budget begin again.
//!
//! Each plan checks again, from the records alone, the units of every machine that may differ from
//! the previous plan:
//!
//! - the machine registers, is lost, or its metadata, capacity or cordon changes;
//! - the records and the placements differ for a unit, because a record or the plan has changed it;
//! - a unit there asks for something else, or appears or disappears and another unit's `MachineOf=all:`
//!   or `Replaces=` concerns it;
//! - a unit there waits for a volume;
//! - the stop of a unit there waits for the disruption budget;
//! - the machine is lost or leaving.
//!
//! A machine that may accept more than before is offered to all pending and global units.
//!
//! A *member* here is a registered machine. A unit's *spec* is what it asks of its machines; it has
//! none if it should run nowhere. A *reopened* machine is one that is offered again.
//! `work.machines` are the machines whose units the next plan checks.

use std::collections::BTreeSet;
use std::sync::Arc;

use disruption_budget::Turns;
use model::{ChangeSet, ChangedItem};
use model::{Cluster, MachineId};
use unitfile::UnitName;

use crate::PlanContext;
use crate::pass::{Outcome, Pass, Waits, Work};
use crate::placements::Placements;
use crate::snapshot::{Departures, MachineKey, MachineSet, Snapshot, UnitChange, UnitKey};

/// The planner's memory.
#[derive(Default)]
pub(crate) struct Cache {
    pub(crate) snapshot: Snapshot,
    pub(crate) placements: Placements,
    pub(crate) turns: Turns,
    pub(crate) waits: Waits,
    work: Work,
    /// Set during `load`. All units are checked then, so none needs to mark its related units.
    loading: bool,
    /// Machines that are lost or leaving.
    departed_machines: BTreeSet<MachineId>,
    /// The pending units of the previous plan.
    pending: Arc<Vec<UnitName>>,
}

impl Cache {
    /// Takes in the changes since the previous pass and starts the next one.
    pub(crate) fn start<'a>(
        &'a mut self,
        cluster: &'a Cluster,
        changes: &ChangeSet,
        context: &PlanContext,
    ) -> Pass<'a> {
        let changed_units = match changes {
            ChangeSet::All => {
                *self = Cache {
                    turns: std::mem::take(&mut self.turns),
                    ..Cache::default()
                };
                self.load(cluster)
            }
            ChangeSet::Items(items) => self.update(cluster, items),
        };
        for unit in changed_units {
            self.update_reports(cluster, unit);
            self.compare_placement(unit);
        }
        if self.snapshot.replacement_is_stale {
            self.snapshot.update_replacement();
        }
        self.snapshot.departures = Departures::new(cluster, &self.departed_machines, context);
        self.snapshot.update_unstable(cluster);
        let drained = cluster
            .cordons
            .keys()
            .filter(|id| cluster.finished_drain(id).is_some());
        self.snapshot.drained_machines = drained.cloned().collect();
        let responsive_again = self.snapshot.update_unresponsive(&context.unresponsive);
        self.work.reopened_machines.extend(responsive_again);
        self.update_volumes(cluster);
        // look at these units again: a pause after a failed attempt may have ended
        for unit in self.snapshot.units_with_failed_attempts.clone() {
            self.look_for_machines(unit);
        }
        let machines = &self.snapshot.machines;
        let departed = self.departed_machines.iter();
        let mut work = std::mem::take(&mut self.work);
        work.machines
            .extend(departed.filter_map(|id| machines.find(id)));
        work.machines.retain(|&machine| machines.contains(machine));
        work.reopened_machines
            .retain(|&machine| machines.contains(machine));
        self.turns.begin_plan(context.now);
        let placements = std::mem::take(&mut self.placements);
        Pass::new(cluster, &self.snapshot, &mut self.turns, placements, work)
    }

    /// Loads the whole cluster. Returns its units.
    fn load(&mut self, cluster: &Cluster) -> BTreeSet<UnitKey> {
        self.snapshot = Snapshot::with_units(cluster);
        self.loading = true;
        let members = cluster.machines.keys();
        let machines = members
            .chain(cluster.scheduled_generations.keys())
            .chain(cluster.lost_machines.keys())
            .chain(cluster.removals.keys());
        for id in machines {
            self.update_machine(cluster, id);
        }
        for id in cluster.machines.keys().chain(cluster.conditions.keys()) {
            self.snapshot.update_conditions(cluster, id);
        }
        self.work.unit_files.extend(cluster.files.keys());
        for (id, assignments) in &cluster.schedule {
            for name in assignments.keys() {
                self.snapshot.update_assignment(cluster, id, name);
            }
        }
        for name in cluster.targets.keys().chain(cluster.destroyed_units.keys()) {
            self.snapshot.unit_key(name);
        }
        let units: Vec<UnitKey> = self.snapshot.units.keys_by_name().collect();
        // both lists are sorted by name, so one walk pairs each unit with its record, if it has one
        let mut records = cluster.units.values().peekable();
        for &unit in &units {
            let name = &self.snapshot.units[unit].name;
            let record = records.next_if(|record| record.name == *name);
            self.update_unit(cluster, unit, record);
        }
        self.loading = false;
        self.snapshot.replacement_is_stale = true;
        units.into_iter().collect()
    }

    /// Takes in changed items. Returns the units whose records changed.
    fn update(&mut self, cluster: &Cluster, items: &[ChangedItem]) -> BTreeSet<UnitKey> {
        // collect the items in sets first: a global unit has an item for each machine, and some
        // work for it concerns all machines
        let (mut units, mut reassigned, mut reported) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let mut machines = BTreeSet::new();
        for item in items {
            match item {
                ChangedItem::File(hash) => drop(self.work.unit_files.insert(*hash)),
                ChangedItem::Unit(name) => drop(units.insert(self.snapshot.unit_key(name))),
                ChangedItem::Assignment(id, name) => {
                    let unit = self.snapshot.unit_key(name);
                    if reassigned.insert(unit) {
                        self.release_files_of(unit);
                    }
                    // an order to remove a unit is a reason to remember a lost machine
                    self.update_departed(cluster, id);
                    self.snapshot.update_assignment(cluster, id, name);
                }
                ChangedItem::Machine(id) => {
                    machines.insert(id);
                    self.update_machine(cluster, id);
                }
                ChangedItem::UnitState(name, _) => {
                    reported.extend(self.snapshot.units.find(name.as_str()));
                }
                ChangedItem::Site(_) => {}
            }
        }
        for id in machines {
            self.snapshot.update_conditions(cluster, id);
        }
        for unit in reported {
            self.update_reports(cluster, unit);
            self.compare_placement(unit);
        }
        units.append(&mut reassigned);
        for &unit in &units {
            let record = cluster.units.get(&self.snapshot.units[unit].name);
            self.update_unit(cluster, unit, record);
        }
        units
    }

    /// Takes in the records of volumes, and has the plan check every unit that is pending or on a
    /// machine without its managed volumes. A unit that is active on such a machine is noted in
    /// `running_apart`.
    fn update_volumes(&mut self, cluster: &Cluster) {
        self.snapshot.volumes.records = cluster.volumes.clone();
        let snapshot = &self.snapshot;
        let managed = snapshot.volumes.managed_units.iter();
        let bound = managed.flat_map(|&unit| snapshot.sharers(unit).chain([unit]));
        let mut running_apart = BTreeSet::new();
        for unit in BTreeSet::from_iter(bound) {
            match self.snapshot.units[unit].assigned_target() {
                Some(machine) if self.snapshot.holds_volumes(unit, machine) => {}
                Some(machine) => {
                    self.work.machines.insert(machine);
                    let states = cluster.unit_states.get(&self.snapshot.units[unit].name);
                    let state =
                        states.and_then(|states| states.get(&self.snapshot.machines[machine].id));
                    if state.is_some_and(|state| state.active == "active") {
                        running_apart.insert(unit);
                    }
                }
                None => self.look_for_machines(unit),
            }
        }
        self.snapshot.volumes.running_apart = running_apart;
    }

    /// Notes whether a machine is lost or leaving.
    fn update_departed(&mut self, cluster: &Cluster, id: &MachineId) {
        let is_recorded = cluster.scheduled_generations.contains_key(id)
            || cluster.lost_machines.contains_key(id)
            || cluster.removals.contains_key(id);
        let has_departed = match cluster.machines.get(id) {
            Some(machine) => machine.leaving,
            None => is_recorded,
        };
        if has_departed {
            self.departed_machines.insert(id.clone())
        } else {
            self.departed_machines.remove(id)
        };
    }

    fn update_machine(&mut self, cluster: &Cluster, id: &MachineId) {
        // a machine that registers again needs its schedule confirmed, even if nothing else differs
        self.work.machines_to_confirm.insert(id.clone());
        self.update_departed(cluster, id);
        let (machine, changed) = self.snapshot.update_machine(cluster, id);
        if changed {
            self.placements.unrank_machine(machine);
            self.work.machines.insert(machine);
            self.work.reopened_machines.insert(machine);
        } else {
            self.forget_machine_if_unused(machine);
        }
    }

    fn update_unit(&mut self, cluster: &Cluster, unit: UnitKey, record: Option<&model::Unit>) {
        self.release_files_of(unit);
        let had_failed_attempts = !self.snapshot.units[unit].failed_attempts.is_empty();
        let change = self.snapshot.update_unit(cluster, unit, record);
        if change.new_spec {
            self.apply_spec(unit, change);
        } else if had_failed_attempts {
            // failed attempts are forgotten with a new unit file, even if its requirements are the
            // same
            self.look_for_machines(unit);
        }
        self.work.units.insert(unit);
    }

    /// Marks the files of a unit as possibly unused, so that the plan checks whether to delete
    /// them.
    fn release_files_of(&mut self, unit: UnitKey) {
        if !self.loading {
            self.work
                .unit_files
                .extend(self.snapshot.units[unit].unit_files());
        }
    }

    /// The unit asks its machines for something else: they are checked again, and so are units whose
    /// own placement depends on this one.
    fn apply_spec(&mut self, unit: UnitKey, change: UnitChange) {
        self.check_related_units(unit);
        // Take the unit off its machines before its spec changes, so that the placements subtract
        // what they once added. The stage `retain` puts it back where it may stay.
        let machines: Vec<MachineKey> = self.placements.machines_of(unit).collect();
        for machine in machines {
            self.placements.evict(&self.snapshot, unit, machine);
            self.work.machines.insert(machine);
            self.work.reopened_machines.insert(machine);
        }
        let spec_change = self.snapshot.apply_spec(unit, change);
        if let Some(selector) = spec_change.removed_selector {
            self.placements.remove_selector(selector);
        }
        if let Some(selector) = spec_change.added_selector {
            self.placements.add_selector(&self.snapshot, selector);
        }
        for pattern in spec_change.added_patterns {
            self.placements.add_pattern(&self.snapshot, pattern);
        }
        let entry = &self.snapshot.units[unit];
        self.placements.set_pending(unit, entry.spec.is_some());
        if entry.spec.is_some() {
            self.work.machines.extend(entry.recorded_machines().iter());
            self.look_for_machines(unit);
            // the new spec may relate the unit to other units than the old spec did
            self.check_related_units(unit);
        }
    }

    /// Queues a unit for the stage `place`. A global unit is then offered to all members.
    fn look_for_machines(&mut self, unit: UnitKey) {
        self.work.queue.push(&self.snapshot, unit);
        if self.snapshot.units[unit].is_global() {
            self.work.new_global_units.insert(unit);
        }
    }

    /// Checks units again whose placement may depend on whether `unit` runs and what it asks for.
    fn check_related_units(&mut self, unit: UnitKey) {
        if self.loading {
            return;
        }
        let related = self.snapshot.related_by_replacement(unit);
        self.snapshot.replacement_is_stale |= !related.is_empty();
        for other in related
            .into_iter()
            .chain(self.snapshot.followers_of_all(unit))
        {
            self.work
                .machines
                .extend(self.placements.machines_of(other));
            let recorded = self.snapshot.units[other].recorded_machines();
            self.work.machines.extend(recorded.iter());
            self.look_for_machines(other);
        }
    }

    /// Takes in the states that machines report for a unit. Reopens the machines that can write all
    /// their unit files again.
    fn update_reports(&mut self, cluster: &Cluster, unit: UnitKey) {
        let change = self.snapshot.update_reports(cluster, unit);
        if change.unassigned_copies {
            self.work.units.insert(unit);
        }
        self.work.reopened_machines.extend(change.writable_machines);
        for machine in change.former_reporters {
            self.forget_machine_if_unused(machine);
        }
    }

    /// Marks the machines for a new check on which the records and the placement of a unit differ.
    /// For a unit that is not global, all its machines are marked, because it can stay on only one
    /// of them.
    fn compare_placement(&mut self, unit: UnitKey) {
        let entry = &self.snapshot.units[unit];
        let recorded = match entry.spec {
            Some(_) => entry.recorded_machines(),
            None => MachineSet::default(),
        };
        let placed: MachineSet = self.placements.machines_of(unit).collect();
        if recorded == placed {
            return;
        }
        let is_agreed =
            |machine| entry.is_global() && recorded.contains(machine) && placed.contains(machine);
        let all = recorded.iter().chain(placed.iter());
        self.work
            .machines
            .extend(all.filter(|&machine| !is_agreed(machine)));
    }

    /// Keeps the placements of a pass. Returns the pending units.
    pub(crate) fn finish(&mut self, outcome: Outcome) -> Arc<Vec<UnitName>> {
        self.placements = outcome.placements;
        self.waits = outcome.waits;
        self.work
            .machines
            .extend(self.waits.keys().map(|(machine, _)| machine));
        self.work.machines_to_confirm = outcome.unconfirmed_machines;
        self.work.unit_files = outcome.retained_files;
        for &unit in &outcome.changed_units {
            self.compare_placement(unit);
        }
        self.forget_unused(&outcome.checked_machines, &outcome.changed_units);
        if self.placements.pending_changed() {
            let names = |&unit: &UnitKey| self.snapshot.units[unit].name.clone();
            let mut pending: Vec<UnitName> = self.placements.pending().iter().map(names).collect();
            pending.sort_unstable();
            self.pending = Arc::new(pending);
        }
        Arc::clone(&self.pending)
    }

    fn forget_unused(&mut self, machines: &[MachineKey], units: &BTreeSet<UnitKey>) {
        for &unit in units {
            let is_unused = self.snapshot.units[unit].is_unrecorded();
            if is_unused && !self.placements.is_placed(unit) {
                self.snapshot.remove_unit(unit);
            }
        }
        for &machine in machines {
            self.forget_machine_if_unused(machine);
        }
    }

    fn forget_machine_if_unused(&mut self, machine: MachineKey) {
        let is_unused = self.snapshot.machines.contains(machine)
            && self.snapshot.machines[machine].is_unrecorded()
            && self.placements.units_on(machine).next().is_none();
        if is_unused {
            self.snapshot.remove_machine(machine);
        }
    }
}
