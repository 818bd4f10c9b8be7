//! Units that must share a machine, and therefore move together.

use model::{Refusal, Resources};

use crate::feasible::View;
use crate::snapshot::{MachineKey, UnitKey};

/// Units on one machine that `MachineOf=` or a managed volume ties together, in order of name.
pub(crate) type AffinityGroup = Vec<UnitKey>;

impl View<'_> {
    /// The affinity groups on a machine, in order of their first names. Global units are in none:
    /// they never move.
    pub(crate) fn affinity_groups(self, machine: MachineKey) -> Vec<AffinityGroup> {
        let units = &self.snapshot.units;
        let movable = self.placements.units_on(machine);
        let mut ungrouped = units.sorted_by_name(movable.filter(|&unit| !units[unit].is_global()));
        let mut groups = Vec::new();
        while !ungrouped.is_empty() {
            groups.push(self.take_group(&mut ungrouped, 0));
        }
        groups
    }

    /// The affinity group of one unit.
    pub(crate) fn affinity_group_of(self, unit: UnitKey, machine: MachineKey) -> AffinityGroup {
        self.group_among(unit, self.placements.units_on(machine))
    }

    /// The affinity group that a pending unit would have if all pending units were on one machine.
    pub(crate) fn pending_group_of(self, unit: UnitKey) -> AffinityGroup {
        self.group_among(unit, self.placements.pending().iter().copied())
    }

    fn group_among(
        self,
        unit: UnitKey,
        candidates: impl Iterator<Item = UnitKey>,
    ) -> AffinityGroup {
        let units = &self.snapshot.units;
        let mut ungrouped = Vec::from_iter(candidates.filter(|&unit| !units[unit].is_global()));
        match ungrouped.iter().position(|&other| other == unit) {
            Some(index) => self.take_group(&mut ungrouped, index),
            None => AffinityGroup::new(),
        }
    }

    /// Takes the unit at `first` out of `ungrouped`, with all units that are tied to it.
    fn take_group(self, ungrouped: &mut Vec<UnitKey>, first: usize) -> AffinityGroup {
        let mut group = vec![ungrouped.remove(first)];
        while let Some(next) = ungrouped
            .iter()
            .position(|&unit| self.is_tied(unit, &group))
        {
            group.push(ungrouped.remove(next));
        }
        self.snapshot.units.sorted_by_name(group)
    }

    fn is_tied(self, unit: UnitKey, group: &[UnitKey]) -> bool {
        let snapshot = self.snapshot;
        let mut members = group.iter();
        members.any(|&member| snapshot.follows(unit, member) || snapshot.follows(member, unit))
            || snapshot.sharers(unit).any(|other| group.contains(&other))
    }

    /// The best machine for the whole group, other than `excluded`.
    pub(crate) fn best_machine_for_group(
        self,
        group: &[UnitKey],
        excluded: Option<MachineKey>,
    ) -> Option<MachineKey> {
        let leading = self.leading_unit(group)?;
        self.best_machine_where(leading, |machine| {
            Some(machine) != excluded
                && !self.has_conflict(leading, machine)
                && self.check_destination(group, machine).is_ok()
        })
    }

    /// The unit that the others of its group follow. Its preferences decide.
    pub(crate) fn leading_unit(self, group: &[UnitKey]) -> Option<UnitKey> {
        let follows_member = |unit| {
            group
                .iter()
                .any(|&member| self.snapshot.follows(unit, member))
        };
        group.iter().copied().find(|&unit| !follows_member(unit))
    }

    /// Whether the scheduler may choose a machine for a group that moves. Unlike `check_group`,
    /// which suffices when an operator names the machine, this also requires free ports.
    pub(crate) fn check_destination(
        self,
        group: &[UnitKey],
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        self.check_group(group, machine)?;
        group
            .iter()
            .try_for_each(|&unit| self.check_start(unit, group, machine))
    }

    /// Whether a unit of a group would find its needs and its ports on a machine.
    pub(crate) fn check_start(
        self,
        unit: UnitKey,
        group: &[UnitKey],
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        self.check_needs(unit, machine)?;
        match self.port_holder_in_move(unit, machine) {
            Some(other) => Err(Refusal::PortTaken(self.snapshot.units[other].name.clone())),
            None => self.check_foreign_ports(unit, group, machine),
        }
    }

    /// Whether a machine may run the whole group without evicting any other unit.
    pub(crate) fn check_group(self, group: &[UnitKey], machine: MachineKey) -> Result<(), Refusal> {
        self.check_group_with(group, machine, Err)
    }

    /// The same for a group that a cordon does not keep away.
    pub(crate) fn check_group_despite_cordon(
        self,
        group: &[UnitKey],
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        self.check_group_with(group, machine, |refusal| match refusal {
            Refusal::Cordoned(_) => Ok(()),
            other => Err(other),
        })
    }

    /// Checks all rules for a group. `if_unavailable` gets each refusal of `check_availability`,
    /// and may waive it.
    fn check_group_with(
        self,
        group: &[UnitKey],
        machine: MachineKey,
        if_unavailable: fn(Refusal) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        for &unit in group {
            self.check_machine(unit, machine)?;
            self.check_acceptance(unit, machine)?;
            self.check_availability(unit, machine)
                .or_else(if_unavailable)?;
            self.check_member(unit, group, machine)?;
        }
        let specs = group
            .iter()
            .filter_map(|&unit| self.snapshot.units[unit].spec.as_ref());
        let reserved = specs.fold(Resources::default(), |sum, spec| {
            sum.plus(spec.reservation())
        });
        self.check_reservation(reserved, machine)
    }

    /// Checks one unit of a group, counting the rest of the group as if it were on the machine.
    fn check_member(
        self,
        unit: UnitKey,
        group: &[UnitKey],
        machine: MachineKey,
    ) -> Result<(), Refusal> {
        self.check_peers(unit, machine, group)?;
        self.check_volumes(unit, machine, group)?;
        self.check_conflicts(unit, machine)?;
        self.check_max_per_machine(unit, machine, self.count_siblings(unit, group))?;
        self.check_needs(unit, machine)?;
        let units = &self.snapshot.units;
        // check the conditions only for a unit that is not already skipped on its own machine
        if units[unit].skipped.is_none() {
            self.check_conditions(unit, machine)?;
        }
        let replaced = self
            .placements
            .units_on(machine)
            .filter(|&other| self.snapshot.replaces(unit, other));
        match replaced.map(|other| &units[other].name).min() {
            Some(other) => Err(Refusal::Conflict(other.clone())),
            None => Ok(()),
        }
    }

    /// How many other instances of the unit's template are in the group.
    fn count_siblings(self, unit: UnitKey, group: &[UnitKey]) -> usize {
        let units = &self.snapshot.units;
        let siblings = units[unit].spec.as_ref().and_then(|spec| spec.siblings);
        let is_sibling = |other: UnitKey| {
            other != unit && siblings.is_some_and(|siblings| units[other].is_matched_by(siblings))
        };
        group.iter().filter(|&&other| is_sibling(other)).count()
    }
}
