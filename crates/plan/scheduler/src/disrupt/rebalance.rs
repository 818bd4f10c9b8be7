//! Moves that even out the load of the machines. The leader makes none of them by itself: an
//! operator reviews them (`fleetctl rebalance`) and requests them.
//!
//! A unit adds 1 to its machine's *load*, or the percentage of the machine that it reserves. The
//! *penalty* says how badly a machine suits a unit's preferences. A *group* is the units that move
//! together, and its *leading* unit is the one that the others follow with `MachineOf=`.

use std::collections::BTreeSet;

use model::ChangeSet;
use model::{Cluster, MachineId, Refusal};
use unitfile::UnitName;

use super::AffinityGroup;
use crate::PlanContext;
use crate::cache::Cache;
use crate::feasible::View;

use crate::placements::load_of;
use crate::snapshot::{MachineKey, UnitKey};

/// The moves of a rebalance and their effect.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rebalance {
    /// Units with the machines that they leave and come to, in the order in which to move them.
    pub moves: Vec<(UnitName, MachineId, MachineId)>,
    /// The loads of the least and of the most loaded machine before the moves.
    pub before: (u32, u32),
    /// The same after the moves.
    pub after: (u32, u32),
}

/// Finds at most `max_moves` moves, after which no further move would improve the balance or a unit's
/// preferences. No move breaks a rule or evicts another unit. Sticky units stay.
pub fn rebalance(cluster: &Cluster, max_moves: usize, context: &PlanContext) -> Rebalance {
    let mut cache = Cache::default();
    let mut pass = cache.start(cluster, &ChangeSet::All, context);
    pass.retain();
    pass.place_pending();
    let mut rebalance = Rebalance {
        before: pass.view().load_range(),
        ..Rebalance::default()
    };
    let mut moved_units = BTreeSet::new();
    while let Some(Improvement { group, from, to }) = pass.view().find_improvement(&moved_units) {
        if rebalance.moves.len() + group.len() > max_moves {
            break;
        }
        moved_units.extend(group.iter().copied());
        let machines = &pass.snapshot.machines;
        let (from_id, to_id) = (&machines[from].id, &machines[to].id);
        for unit in group {
            let name = pass.snapshot.units[unit].name.clone();
            rebalance.moves.push((name, from_id.clone(), to_id.clone()));
            pass.evict(unit, from, Refusal::MoveRequested);
            pass.place(unit, to);
        }
        pass.place_displaced_units();
    }
    rebalance.after = pass.view().load_range();
    rebalance
}

struct Improvement {
    group: AffinityGroup,
    from: MachineKey,
    to: MachineKey,
}

impl View<'_> {
    /// The lowest and the highest load of machines that accept units.
    fn load_range(self) -> (u32, u32) {
        let machines = &self.snapshot.machines;
        let loads: Vec<u32> = machines
            .members()
            .filter(|&machine| {
                machines[machine].cordon().is_none() && !machines[machine].is_witness()
            })
            .map(|machine| self.placements.load(machine))
            .collect();
        let lowest = loads.iter().min().copied();
        let highest = loads.iter().max().copied();
        (lowest.unwrap_or(0), highest.unwrap_or(0))
    }

    /// The first worthwhile move, trying the most loaded machines first. No unit is moved twice.
    ///
    /// Moves for a preference come first: they often even out the load as well.
    fn find_improvement(self, moved_units: &BTreeSet<UnitKey>) -> Option<Improvement> {
        let is_preferred = |improvement: &Improvement| {
            let leading = self.leading_unit(&improvement.group);
            leading.is_some_and(|unit| {
                self.penalty(unit, improvement.to) < self.penalty_in_place(unit, improvement.from)
            })
        };
        let preferred = self.improvements(moved_units).find(is_preferred);
        preferred.or_else(|| self.improvements(moved_units).next())
    }

    fn improvements(self, moved_units: &BTreeSet<UnitKey>) -> impl Iterator<Item = Improvement> {
        let mut machines: Vec<MachineKey> = self.snapshot.machines.members().collect();
        machines.sort_by_key(|&machine| std::cmp::Reverse(self.placements.load(machine)));
        let groups = machines.into_iter().flat_map(move |from| {
            self.affinity_groups(from)
                .into_iter()
                .map(move |group| (group, from))
        });
        let unmoved =
            groups.filter(|(group, _)| !group.iter().any(|unit| moved_units.contains(unit)));
        unmoved.filter_map(move |(group, from)| {
            let to = self.better_machine(&group, from)?;
            Some(Improvement { group, from, to })
        })
    }

    /// A machine that the group's leading unit prefers, or that is less loaded even with the group.
    fn better_machine(self, group: &[UnitKey], from: MachineKey) -> Option<MachineKey> {
        let units = &self.snapshot.units;
        let must_stay = |&unit: &UnitKey| {
            units[unit].requirements().is_none()
                || units[unit].is_sticky()
                || self.snapshot.has_managed_volume(unit)
        };
        if group.iter().any(must_stay) {
            return None;
        }
        let best = self.best_machine_for_group(group, None);
        let to = best.filter(|&machine| !self.snapshot.is_unstable(machine))?;
        let leading = self.leading_unit(group)?;
        let arriving = group
            .iter()
            .copied()
            .chain(self.global_followers(group, from, to));
        let added_load: i64 = arriving
            .map(|unit| i64::from(load_of(self.snapshot, unit, to)))
            .sum();
        let load = |machine: MachineKey| i64::from(self.placements.load(machine));
        // the instances of a template should stay spread over the machines
        let gathers_siblings = self.siblings_on(leading, to) > self.siblings_on(leading, from);
        // a group of load 1 moves from load 5 to load 3, but not to load 4
        let evens_load = load(to) + added_load < load(from);
        let current = self.penalty_in_place(leading, from);
        let proposed = self.penalty(leading, to);
        let is_better = if proposed == current {
            evens_load && !gathers_siblings
        } else {
            proposed < current
        };
        is_better.then_some(to)
    }

    /// Global units that will follow a unit of the group to a machine where they do not run yet.
    fn global_followers<'s>(
        self,
        group: &'s [UnitKey],
        from: MachineKey,
        to: MachineKey,
    ) -> impl Iterator<Item = UnitKey> + 's
    where
        Self: 's,
    {
        self.placements
            .units_on(from)
            .filter(move |&unit| self.snapshot.units[unit].is_global())
            .filter(move |&unit| !self.placements.is_on(unit, to))
            .filter(move |&unit| {
                group
                    .iter()
                    .any(|&other| self.snapshot.follows(unit, other))
            })
    }
}
