//! Which unit is on which machine while a plan is made.
//!
//! The keys of units, machines and patterns are indices into the snapshot, and into the vectors
//! here. A *pattern* is a name or glob from an option such as `Conflicts=`. A *selector* is what a
//! unit requires and prefers of a machine's metadata.

mod ranking;

use std::collections::{BTreeMap, BTreeSet};

use model::Resources;

use crate::snapshot::{MachineKey, MachineSet, PatternKey, SelectorKey, Snapshot, UnitKey};

use ranking::Ranking;
pub(crate) use ranking::{LoadRank, MachineTraits, RankedGroup};

/// The placement of every unit, with the numbers that feasibility and scoring need.
///
/// Only [`place`](Self::place) and [`evict`](Self::evict) change where units are. The other methods
/// that take `&mut self` bring derived numbers up to date with the snapshot.
#[derive(Default)]
pub(crate) struct Placements {
    /// By unit.
    machines: Vec<MachineSet>,
    /// By machine.
    usage: Vec<Usage>,
    /// By pattern.
    matches: Vec<BTreeMap<MachineKey, Matches>>,
    ranking: Ranking,
    pending: BTreeSet<UnitKey>,
    /// Units that became pending since the last call of [`pending_changed`](Self::pending_changed),
    /// or ceased to be; not those that did both.
    pending_changes: BTreeSet<UnitKey>,
}

/// The units on one machine and what they use.
#[derive(Default)]
struct Usage {
    units: BTreeSet<UnitKey>,
    /// The numbers in `Port=`, each with its units.
    ports: BTreeSet<(u16, UnitKey)>,
    load: u32,
    reserved: Resources,
}

/// How many units on one machine a pattern concerns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Matches {
    /// Units whose names the pattern matches.
    pub(crate) matching: u32,
    /// Units with the pattern in `Conflicts=`.
    pub(crate) conflicting: u32,
    /// Units with the pattern in `Replaces=`.
    pub(crate) replacing: u32,
}

/// Returns the element at `key`, and first extends the vector if it is too short.
fn entry<T: Default>(values: &mut Vec<T>, key: usize) -> &mut T {
    if key >= values.len() {
        values.resize_with(key + 1, T::default);
    }
    &mut values[key]
}

impl Placements {
    /// Puts a unit on a machine. Returns whether it was not there yet.
    pub(crate) fn place(
        &mut self,
        snapshot: &Snapshot,
        unit: UnitKey,
        machine: MachineKey,
    ) -> bool {
        if !entry(&mut self.machines, unit).insert(machine) {
            return false;
        }
        entry(&mut self.usage, machine).units.insert(unit);
        self.set_pending(unit, false);
        self.count(snapshot, unit, machine, 1);
        true
    }

    /// Takes a unit off a machine. Returns whether it was there.
    pub(crate) fn evict(
        &mut self,
        snapshot: &Snapshot,
        unit: UnitKey,
        machine: MachineKey,
    ) -> bool {
        if !entry(&mut self.machines, unit).remove(machine) {
            return false;
        }
        entry(&mut self.usage, machine).units.remove(&unit);
        if self.machines[unit].is_empty() {
            self.set_pending(unit, snapshot.units[unit].spec.is_some());
        }
        self.count(snapshot, unit, machine, -1);
        true
    }

    /// Updates the derived numbers of a machine. `change` is 1 for a unit that comes, and -1 for
    /// one that leaves.
    fn count(&mut self, snapshot: &Snapshot, unit: UnitKey, machine: MachineKey, change: i32) {
        let Some(spec) = &snapshot.units[unit].spec else {
            return;
        };
        for &pattern in &spec.matched_by {
            self.count_matches(pattern, machine, |matches| {
                add(&mut matches.matching, change)
            });
        }
        for &pattern in &spec.conflicts {
            self.count_matches(pattern, machine, |matches| {
                add(&mut matches.conflicting, change)
            });
        }
        for &pattern in &spec.replaces {
            self.count_matches(pattern, machine, |matches| {
                add(&mut matches.replacing, change)
            });
        }
        let weight = load_of(snapshot, unit, machine);
        let usage = &mut self.usage[machine];
        for port in spec
            .requirements
            .iter()
            .flat_map(|requirements| &requirements.ports)
        {
            if change > 0 {
                usage.ports.insert((port.number, unit));
            } else {
                usage.ports.remove(&(port.number, unit));
            }
        }
        usage.reserved = if change > 0 {
            usage.reserved.plus(spec.reservation())
        } else {
            usage.reserved.minus(spec.reservation())
        };
        add(&mut usage.load, change * weight);
        if usage.units.is_empty() {
            // Reset the sums. A unit's load is a share of the machine's capacity, so after a change
            // of the capacity, the amounts added and subtracted differ.
            usage.load = 0;
            usage.reserved = Resources::default();
        }
        self.ranking.update(machine, usage.load);
    }

    fn count_matches(
        &mut self,
        pattern: PatternKey,
        machine: MachineKey,
        change: impl FnOnce(&mut Matches),
    ) {
        let machines = entry(&mut self.matches, pattern);
        let matches = machines.entry(machine).or_default();
        change(matches);
        if *matches == Matches::default() {
            machines.remove(&machine);
        }
    }

    /// The machines that a unit is on.
    pub(crate) fn machines_of(&self, unit: UnitKey) -> impl Iterator<Item = MachineKey> + '_ {
        self.machines
            .get(unit)
            .into_iter()
            .flat_map(MachineSet::iter)
    }

    /// The machine of a unit that is not global.
    pub(crate) fn machine_of(&self, unit: UnitKey) -> Option<MachineKey> {
        self.machines.get(unit)?.first()
    }

    pub(crate) fn is_placed(&self, unit: UnitKey) -> bool {
        self.machine_of(unit).is_some()
    }

    pub(crate) fn is_on(&self, unit: UnitKey, machine: MachineKey) -> bool {
        let machines = self.machines.get(unit);
        machines.is_some_and(|machines| machines.contains(machine))
    }

    pub(crate) fn units_on(&self, machine: MachineKey) -> impl Iterator<Item = UnitKey> + '_ {
        let usage = self.usage.get(machine).into_iter();
        usage.flat_map(|usage| usage.units.iter().copied())
    }

    /// The units on a machine that have this number in `Port=`.
    pub(crate) fn units_with_port(
        &self,
        machine: MachineKey,
        port: u16,
    ) -> impl Iterator<Item = UnitKey> + '_ {
        let usage = self.usage.get(machine).into_iter();
        usage
            .flat_map(move |usage| usage.ports.range((port, 0)..=(port, UnitKey::MAX)))
            .map(|&(_, unit)| unit)
    }

    pub(crate) fn load(&self, machine: MachineKey) -> u32 {
        self.usage.get(machine).map_or(0, |usage| usage.load)
    }

    pub(crate) fn reserved(&self, machine: MachineKey) -> Resources {
        let usage = self.usage.get(machine);
        usage.map_or(Resources::default(), |usage| usage.reserved)
    }

    /// How many units on a machine a pattern concerns.
    pub(crate) fn matches(&self, pattern: PatternKey, machine: MachineKey) -> Matches {
        let machines = self.matches.get(pattern);
        let matches = machines.and_then(|machines| machines.get(&machine));
        matches.copied().unwrap_or_default()
    }

    /// The machines with units that a pattern matches, and how many those are.
    pub(crate) fn machines_matching(
        &self,
        pattern: PatternKey,
    ) -> impl Iterator<Item = (MachineKey, u32)> + '_ {
        let machines = self.matches.get(pattern).into_iter().flatten();
        machines
            .filter(|(_, matches)| matches.matching > 0)
            .map(|(&machine, matches)| (machine, matches.matching))
    }

    /// The machines with units that have a pattern in `Conflicts=`.
    pub(crate) fn machines_conflicting(
        &self,
        pattern: PatternKey,
    ) -> impl Iterator<Item = MachineKey> + '_ {
        let machines = self.matches.get(pattern).into_iter().flatten();
        machines
            .filter(|(_, matches)| matches.conflicting > 0)
            .map(|(&machine, _)| machine)
    }

    /// Units that should run and are on no machine.
    pub(crate) fn pending(&self) -> &BTreeSet<UnitKey> {
        &self.pending
    }

    /// Whether other units are pending than at the last call.
    pub(crate) fn pending_changed(&mut self) -> bool {
        !std::mem::take(&mut self.pending_changes).is_empty()
    }

    /// Notes whether a unit, which is on no machine, should be on one.
    pub(crate) fn set_pending(&mut self, unit: UnitKey, is_pending: bool) {
        let changed = if is_pending {
            self.pending.insert(unit)
        } else {
            self.pending.remove(&unit)
        };
        if changed && !self.pending_changes.remove(&unit) {
            self.pending_changes.insert(unit);
        }
    }

    /// Counts the units that a new pattern matches.
    pub(crate) fn add_pattern(&mut self, snapshot: &Snapshot, pattern: PatternKey) {
        entry(&mut self.matches, pattern).clear();
        if self.usage.is_empty() {
            return;
        }
        for unit in snapshot.units_matching(pattern) {
            let machines = self.machines.get(unit).cloned().unwrap_or_default();
            for machine in machines.iter() {
                self.count_matches(pattern, machine, |matches| matches.matching += 1);
            }
        }
    }

    /// Ranks the machines that meet a new selector.
    pub(crate) fn add_selector(&mut self, snapshot: &Snapshot, selector: SelectorKey) {
        self.ranking.add_selector(snapshot, selector);
    }

    pub(crate) fn remove_selector(&mut self, selector: SelectorKey) {
        self.ranking.remove_selector(selector);
    }

    /// Offers a member to units that look for a machine.
    pub(crate) fn rank_machine(&mut self, snapshot: &Snapshot, machine: MachineKey) {
        let load = self.load(machine);
        self.ranking.add_machine(snapshot, machine, load);
    }

    pub(crate) fn unrank_machine(&mut self, machine: MachineKey) {
        self.ranking.remove_machine(machine);
    }

    /// The machines that meet a selector, grouped by what preferences see in them.
    pub(crate) fn ranked(&self, selector: SelectorKey) -> impl Iterator<Item = &RankedGroup> {
        self.ranking.groups(selector)
    }
}

fn add(count: &mut u32, change: i32) {
    *count = count.saturating_add_signed(change);
}

/// What a unit adds to a machine's load: 1, or the percentage of the machine that it reserves.
pub(crate) fn load_of(snapshot: &Snapshot, unit: UnitKey, machine: MachineKey) -> i32 {
    let spec = &snapshot.units[unit].spec;
    let member = &snapshot.machines[machine].member;
    let (Some(spec), Some(member)) = (spec, member) else {
        return 1;
    };
    let percentage = spec.reservation().percent_of(member.capacity);
    i32::try_from(percentage.max(1)).unwrap_or(1)
}
