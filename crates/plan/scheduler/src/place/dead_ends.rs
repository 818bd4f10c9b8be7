//! Revises the choices of the present plan if they leave a unit without a machine.
//!
//! Units are placed one by one, and `Conflicts=` can make that a dead end. With primaries on a, b
//! and c, standby 1 takes b and standby 2 takes a. That leaves only c, which has the primary of
//! standby 3. The search puts standby 3 on a all the same, and finds another machine for standby 2.
//!
//! Only units that this plan has placed give way, so no running unit moves. A *blocker* is a unit
//! that conflicts with the unit to place. A *follower* names another unit in `MachineOf=`.

use std::collections::BTreeSet;

use model::graph::reachable;

use crate::equivalence::EquivalenceClass;
use crate::pass::Pass;
use crate::score::Failures;
use crate::snapshot::{MachineKey, UnitKey};

/// There is no search for a unit that has blockers on more machines.
const MAX_MACHINES: usize = 32;

/// How many placements the search for one unit may try.
const MAX_STEPS: usize = 500;

/// The results of the searches for the best machine.
#[derive(Default)]
pub(crate) struct Choices {
    placed: Vec<UnitKey>,
    failed: BTreeSet<UnitKey>,
}

impl Choices {
    pub(super) fn note_placement(&mut self, unit: UnitKey) {
        self.placed.push(unit);
    }

    pub(super) fn note_failure(&mut self, unit: UnitKey) {
        self.failed.insert(unit);
    }
}

/// A depth-first search for the machine of one pending unit.
struct Search<'a> {
    /// The units that this plan has given a new machine.
    revisable: &'a BTreeSet<UnitKey>,
    /// The units that need a machine.
    open: Vec<UnitKey>,
    /// The units that have displaced others. They stay, so that the search cannot run in a circle.
    fixed: Vec<UnitKey>,
    /// The units that the search has placed, and the machines that displaced units have left.
    placed: Vec<UnitKey>,
    vacated: Vec<(UnitKey, MachineKey)>,
    steps_left: usize,
}

impl Pass<'_> {
    /// Tries to make room for the units that have found no machine. Returns whether it placed any.
    pub(super) fn leave_dead_ends(&mut self) -> bool {
        let mut failed = std::mem::take(&mut self.choices.failed);
        failed.retain(|&unit| !self.placements.is_placed(unit));
        if failed.is_empty() || self.choices.placed.is_empty() {
            return false;
        }
        let is_new_there = |&unit: &UnitKey| {
            let recorded = self.snapshot.units[unit].recorded_machines();
            let mut machines = self.placements.machines_of(unit);
            !machines.any(|machine| recorded.contains(machine))
        };
        let mut revisable =
            BTreeSet::from_iter(self.choices.placed.iter().copied().filter(is_new_there));
        let (mut hopeless, mut has_placed) = (BTreeSet::new(), false);
        for unit in self.snapshot.units.sorted_by_name(failed) {
            let class = EquivalenceClass::new(self.snapshot, unit);
            if class.as_ref().is_some_and(|it| hopeless.contains(it)) || !self.is_unbound(unit) {
                continue;
            }
            revisable.insert(unit);
            if self.make_room(unit, &revisable) {
                self.choices.note_placement(unit);
                has_placed = true;
            } else {
                hopeless.extend(class);
            }
        }
        self.reopen_vacated_machines();
        has_placed
    }

    /// Whether the unit can take any feasible machine, and affects other units only by being there.
    fn is_unbound(&self, unit: UnitKey) -> bool {
        let entry = &self.snapshot.units[unit];
        let mut specs = entry.spec.iter();
        specs.all(|spec| spec.peers.is_empty() && spec.replaces.is_empty())
            && self.snapshot.sharers(unit).next().is_none()
            && self.snapshot.machines_with_data(unit).is_empty()
    }

    /// Places a unit by moving its blockers. Changes nothing if that fails.
    fn make_room(&mut self, unit: UnitKey, revisable: &BTreeSet<UnitKey>) -> bool {
        let mut search = Search {
            revisable,
            open: vec![unit],
            fixed: Vec::new(),
            placed: Vec::new(),
            vacated: Vec::new(),
            steps_left: MAX_STEPS,
        };
        if !self.place_open_units(&mut search) {
            return false;
        }
        for (moved, machine) in search.vacated {
            for follower in self.followers_on(moved, machine) {
                self.withdraw(follower, machine);
            }
            self.vacated_machines.insert(machine);
        }
        for moved in search.placed {
            self.work.units.insert(moved);
            if let Some(machine) = self.placements.machine_of(moved) {
                self.place(moved, machine);
            }
        }
        true
    }

    /// Places all open units. If that fails, it restores the placements and the open units.
    fn place_open_units(&mut self, search: &mut Search<'_>) -> bool {
        let Some(unit) = search.open.pop() else {
            return true;
        };
        // One free machine is enough to try: a later step can displace the unit again.
        let free = self.view().best_machine(unit);
        let machines = match free.filter(|&machine| self.would_work(unit, machine)) {
            Some(machine) => vec![machine],
            None => self.blocked_machines(unit),
        };
        let is_solved = machines
            .into_iter()
            .any(|machine| self.try_machine(unit, machine, search));
        if !is_solved {
            search.open.push(unit);
        }
        is_solved
    }

    /// Puts a unit on a machine in place of its blockers, and continues the search from there.
    fn try_machine(&mut self, unit: UnitKey, machine: MachineKey, search: &mut Search<'_>) -> bool {
        let snapshot = self.snapshot;
        let blockers = snapshot
            .units
            .sorted_by_name(self.view().conflicting_units(unit, machine));
        let may_leave = |&blocker: &UnitKey| {
            let is_revisable = |unit| search.revisable.contains(unit);
            is_revisable(&blocker)
                && !search.fixed.contains(&blocker)
                && self.is_unbound(blocker)
                && (self.followers_on(blocker, machine).iter())
                    .all(|follower| search.revisable.contains(follower))
        };
        if search.steps_left == 0 || !blockers.iter().all(may_leave) {
            return false;
        }
        search.steps_left -= 1;
        for &blocker in &blockers {
            self.placements.evict(snapshot, blocker, machine);
        }
        if self.would_work(unit, machine) {
            let (open, fixed) = (search.open.len(), search.fixed.len());
            self.placements.place(snapshot, unit, machine);
            search.open.extend(&blockers);
            search.fixed.extend(blockers.first().map(|_| unit));
            if self.place_open_units(search) {
                search.placed.push(unit);
                let left = blockers.iter().map(|&blocker| (blocker, machine));
                search.vacated.extend(left);
                return true;
            }
            search.open.truncate(open);
            search.fixed.truncate(fixed);
            self.placements.evict(snapshot, unit, machine);
        }
        for &blocker in &blockers {
            self.placements.place(snapshot, blocker, machine);
        }
        false
    }

    /// Whether the machine is feasible, and is not known to lack anything that the unit needs.
    fn would_work(&self, unit: UnitKey, machine: MachineKey) -> bool {
        self.view().check(unit, machine).is_ok()
            && self.snapshot.failures_on(unit, machine) == Failures::NONE
    }

    /// The members on which a unit has blockers, the best first; none if they are too many.
    fn blocked_machines(&self, unit: UnitKey) -> Vec<MachineKey> {
        let Some(spec) = &self.snapshot.units[unit].spec else {
            return Vec::new();
        };
        let matching = spec.conflicts.iter().flat_map(|&pattern| {
            let machines = self.placements.machines_matching(pattern);
            machines.map(|(machine, _)| machine)
        });
        let patterns = spec.matched_by.iter();
        let conflicting = patterns.flat_map(|&it| self.placements.machines_conflicting(it));
        let mut machines = BTreeSet::new();
        for machine in matching.chain(conflicting) {
            machines.insert(machine);
            if machines.len() > MAX_MACHINES {
                return Vec::new();
            }
        }
        let mut machines = Vec::from_iter(machines);
        machines.retain(|&machine| self.snapshot.machines[machine].is_member());
        machines.sort_by_cached_key(|&machine| self.view().score(unit, machine));
        machines
    }

    /// The units on a machine that follow `unit`, directly or through others.
    fn followers_on(&self, unit: UnitKey, machine: MachineKey) -> Vec<UnitKey> {
        let followers = |peer| {
            let units = self.placements.units_on(machine);
            units.filter(move |&other| self.snapshot.follows(other, peer))
        };
        Vec::from_iter(reachable(followers(unit), followers))
    }
}
