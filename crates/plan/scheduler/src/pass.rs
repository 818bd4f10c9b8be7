//! A plan in the making: the stages of the pipeline are methods of [`Pass`].
//!
//! The stages are `retain` (which units stay), `place` (machines for pending units), `disrupt`
//! (moves), `admit` (which stops must wait) and `diff` (the records to write). A *follower* is a
//! unit that names another in `MachineOf=`.

use std::collections::{BTreeMap, BTreeSet};

use disruption_budget::{Cause, Turns, Wait};
use model::{Cluster, MachineId, Refusal};
use unitfile::Hash;

use crate::equivalence::EquivalenceClass;
use crate::feasible::View;
use crate::place::Choices;
use crate::placements::Placements;
use crate::queue::PlacementQueue;
use crate::snapshot::{MachineKey, Snapshot, UnitKey};

/// The evictions and restarts that wait for the disruption budget.
pub(crate) type Waits = BTreeMap<(MachineKey, UnitKey), (Cause<'static>, Wait)>;

/// The state that the stages share.
pub(crate) struct Pass<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) placements: Placements,
    pub(crate) work: Work,
    /// Machines whose units were checked.
    pub(crate) checked_machines: Vec<MachineKey>,
    /// Why units had to leave machines.
    pub(crate) evictions: BTreeMap<(UnitKey, MachineKey), Refusal>,
    /// Units that were moved because of problems on their machines, and the machines they left.
    pub(crate) rescheduled: Vec<(UnitKey, MachineKey)>,
    /// The working units that a drain moves to a machine where they might fail, for lack of a
    /// program or a free port. Their old machine is recorded, so that they can return.
    pub(crate) may_return: BTreeSet<UnitKey>,
    pub(crate) turns: &'a mut Turns,
    pub(crate) waits: Waits,
    /// Whether evictions and restarts skip the wait for the disruption budget, so that one plan
    /// shows the final state, as a simulation needs.
    pub(crate) ignores_budget: bool,
    /// Units whose requested move waits for the disruption budget.
    pub(crate) postponed_moves: BTreeSet<UnitKey>,
    /// Machines that units have left since their followers were checked.
    pub(crate) vacated_machines: BTreeSet<MachineKey>,
    /// Machines that may accept units which they refused earlier in this pass.
    pub(crate) reopened_machines: BTreeSet<MachineKey>,
    /// Classes of units that currently fit no machine.
    pub(crate) unschedulable_classes: BTreeSet<EquivalenceClass>,
    /// What the stage `place` has decided so far, and may still revise.
    pub(crate) choices: Choices,
}

/// What a pass has to look at. When planning starts from nothing, that is everything.
#[derive(Default)]
pub(crate) struct Work {
    /// Machines whose units are checked by the stage `retain`.
    pub(crate) machines: BTreeSet<MachineKey>,
    /// Machines that may accept units which they refused in the previous pass.
    pub(crate) reopened_machines: BTreeSet<MachineKey>,
    /// Units for which the stage `place` looks for machines.
    pub(crate) queue: PlacementQueue,
    /// Global units that have not been tried on every machine.
    pub(crate) new_global_units: BTreeSet<UnitKey>,
    /// Units whose records may have to change.
    pub(crate) units: BTreeSet<UnitKey>,
    /// Machines whose schedule may have to be confirmed.
    pub(crate) machines_to_confirm: BTreeSet<MachineId>,
    /// Unit files that may be unused.
    pub(crate) unit_files: BTreeSet<Hash>,
}

/// What remains of a pass for the next one.
pub(crate) struct Outcome {
    pub(crate) waits: Waits,
    pub(crate) placements: Placements,
    /// Machines whose units were checked.
    pub(crate) checked_machines: Vec<MachineKey>,
    /// Units whose records or placements have changed.
    pub(crate) changed_units: BTreeSet<UnitKey>,
    /// Unresponsive machines whose schedule is still to be confirmed.
    pub(crate) unconfirmed_machines: BTreeSet<MachineId>,
    /// Unused unit files that are kept for units whose records were lost.
    pub(crate) retained_files: BTreeSet<Hash>,
}

impl<'a> Pass<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster,
        snapshot: &'a Snapshot,
        turns: &'a mut Turns,
        placements: Placements,
        work: Work,
    ) -> Self {
        Pass {
            cluster,
            snapshot,
            turns,
            waits: Waits::new(),
            ignores_budget: false,
            placements,
            work,
            checked_machines: Vec::new(),
            evictions: BTreeMap::new(),
            rescheduled: Vec::new(),
            may_return: BTreeSet::new(),
            postponed_moves: BTreeSet::new(),
            vacated_machines: BTreeSet::new(),
            reopened_machines: BTreeSet::new(),
            unschedulable_classes: BTreeSet::new(),
            choices: Choices::default(),
        }
    }

    pub(crate) fn finish(self) -> Outcome {
        Outcome {
            waits: self.waits,
            placements: self.placements,
            checked_machines: self.checked_machines,
            changed_units: self.work.units,
            unconfirmed_machines: self.work.machines_to_confirm,
            retained_files: self.work.unit_files,
        }
    }

    pub(crate) fn view(&self) -> View<'_> {
        View {
            snapshot: self.snapshot,
            placements: &self.placements,
        }
    }

    /// Puts a unit on a machine. Units that it replaces leave; units that follow it or share its
    /// volume may come.
    pub(crate) fn place(&mut self, unit: UnitKey, machine: MachineKey) {
        if self.placements.place(self.snapshot, unit, machine) {
            self.work.units.insert(unit);
        }
        self.retry_followers(unit, machine);
        for other in self.snapshot.sharers(unit) {
            if !self.placements.is_placed(other) {
                self.work.queue.push(self.snapshot, other);
            }
        }
        self.evict_replaced(unit, machine);
    }

    /// Takes a unit off a machine that it may not stay on.
    pub(crate) fn evict(&mut self, unit: UnitKey, machine: MachineKey, reason: Refusal) {
        self.withdraw(unit, machine);
        self.waits.remove(&(machine, unit));
        self.evictions.entry((unit, machine)).or_insert(reason);
        self.vacated_machines.insert(machine);
    }

    /// Takes a unit off a machine without a reason: it may return in the same stage.
    pub(crate) fn withdraw(&mut self, unit: UnitKey, machine: MachineKey) {
        if !self.placements.evict(self.snapshot, unit, machine) {
            return;
        }
        self.work.units.insert(unit);
        if !self.placements.is_placed(unit) && self.snapshot.units[unit].spec.is_some() {
            self.work.queue.push(self.snapshot, unit);
        }
    }

    /// Looks again for machines for units with `unit` in their `MachineOf=`.
    fn retry_followers(&mut self, unit: UnitKey, machine: MachineKey) {
        let Some(spec) = &self.snapshot.units[unit].spec else {
            return;
        };
        for &pattern in &spec.matched_by {
            for &follower in &self.snapshot.patterns[pattern].followers {
                let is_global = self.snapshot.units[follower].is_global();
                if is_global {
                    self.reopened_machines.insert(machine);
                }
                if is_global || !self.placements.is_placed(follower) {
                    self.work.queue.push(self.snapshot, follower);
                }
            }
        }
    }

    fn evict_replaced(&mut self, winner: UnitKey, machine: MachineKey) {
        let Some(spec) = &self.snapshot.units[winner].spec else {
            return;
        };
        let matching: BTreeSet<UnitKey> = spec
            .replaces
            .iter()
            .flat_map(|&pattern| self.view().matching_units_on(pattern, machine))
            .collect();
        for loser in self.snapshot.units.sorted_by_name(matching) {
            let reason = Refusal::Replaced(self.snapshot.units[winner].name.clone());
            if self.snapshot.replaces(winner, loser) && self.admit_eviction(loser, machine, &reason)
            {
                self.evict(loser, machine, reason);
            }
        }
    }
}
