//! Answers questions about placement: why a unit is pending, or why it is not on a machine.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use disruption_budget::{Cause, Turns, Wait};
use model::ChangeSet;
use model::{Cluster, MachineId, Refusal};
use unitfile::UnitName;

use crate::cache::Cache;
use crate::feasible::View;
use crate::snapshot::{MachineKey, Snapshot, UnitKey};
use crate::{Failover, PlanContext};

/// Explains placements from the first part of a plan: units are on their recorded machines if they
/// may stay there, and all others are left pending.
///
/// An explainer is kept from question to question: an update looks only at the changed records.
#[derive(Default)]
pub struct Explainer {
    cache: Cache,
    /// The context of the latest update.
    context: PlanContext,
}

impl Explainer {
    /// Explains placement in `cluster` as it is now.
    pub fn new(cluster: &Cluster, context: &PlanContext) -> Self {
        let mut explainer = Explainer::default();
        explainer.update(cluster, &ChangeSet::All, context);
        explainer
    }

    /// Takes in the records of `cluster` that changed since the previous update.
    pub fn update(&mut self, cluster: &Cluster, changes: &ChangeSet, context: &PlanContext) {
        self.context = context.clone();
        self.cache.retain_only(cluster, changes, context);
    }

    /// Why each machine refuses a pending unit: the first rule that fails, in order of machine id.
    /// Machines that may run it are left out.
    pub fn refusals(&self, unit: &UnitName) -> Vec<(MachineId, Refusal)> {
        refusals(self.view(), unit)
    }

    /// Every member, in order of id, with every rule that keeps the unit from it. There is none where
    /// the unit runs, or could. Empty if the unit should not run.
    pub fn all_refusals(&self, unit: &UnitName) -> Vec<(MachineId, Vec<Refusal>)> {
        let view = self.view();
        let Some(unit) = find_unit(view.snapshot, unit) else {
            return Vec::new();
        };
        let machines = &view.snapshot.machines;
        machines
            .members()
            .map(|machine| (machines[machine].id.clone(), view.check_all(unit, machine)))
            .collect()
    }

    /// The units that a drain cannot take off a machine, each with the reason. Global units are not
    /// among them.
    pub fn drain_blocked(&self, machine: &MachineId) -> BTreeMap<UnitName, String> {
        let machine = self.cache.snapshot.machines.find(machine);
        machine.map_or_else(BTreeMap::new, |machine| self.view().drain_blocked(machine))
    }

    /// Why the disruption budget delays the eviction or restart of `unit`, or of a unit that `unit`
    /// replaces.
    pub fn stop_wait(&self, unit: &UnitName) -> Option<&(Cause<'static>, Wait)> {
        let snapshot = &self.cache.snapshot;
        let unit = find_unit(snapshot, unit)?;
        let mut waits = self.cache.waits.iter();
        let found =
            waits.find(|&(&(_, waiting), _)| waiting == unit || snapshot.replaces(unit, waiting));
        found.map(|(_, wait)| wait)
    }

    /// The starting and stopping units that keep the drain of a machine from moving more, sorted by name.
    pub fn drain_paused_by(&self, machine: &MachineId) -> Vec<&UnitName> {
        let snapshot = self.view().snapshot;
        let Some(machine) = snapshot.machines.find(machine) else {
            return Vec::new();
        };
        let mut moving = Vec::from_iter(snapshot.moving_units(machine));
        let limit = snapshot.machines[machine]
            .cordon()
            .and_then(|cordon| cordon.drain);
        if limit.is_none_or(|limit| moving.len() < limit as usize) {
            return Vec::new();
        }
        moving.sort();
        moving
    }

    /// The units that a drain could take off a machine, and that wait for the disruption budget.
    pub fn drain_waits(&self, cluster: &Cluster, machine: &MachineId) -> BTreeMap<UnitName, Wait> {
        let (view, mut waits) = (self.view(), BTreeMap::new());
        let Some(machine) = view.snapshot.machines.find(machine) else {
            return waits;
        };
        for group in view.affinity_groups(machine) {
            if let Err(wait) =
                view.may_stop(cluster, &self.cache.turns, &group, machine, Cause::Drain)
                && view.drain_blocker(&group, machine).is_none()
            {
                let names = group
                    .iter()
                    .map(|&key| view.snapshot.units[key].name.clone());
                waits.extend(names.map(|name| (name, wait.clone())));
            }
        }
        waits
    }

    /// Why no other machine may run a unit of this machine, together with the units that move with
    /// it. `None` if one may.
    pub fn refused_elsewhere(&self, unit: &UnitName, machine: &MachineId) -> Option<String> {
        let view = self.view();
        let machine = view.snapshot.machines.find(machine)?;
        let group = view.affinity_group_of(find_unit(view.snapshot, unit)?, machine);
        view.refused_elsewhere(&group, machine)
    }

    /// The units of a machine that move when this one does, including itself.
    pub fn affinity_group(&self, unit: &UnitName, machine: &MachineId) -> Vec<&UnitName> {
        let view = self.view();
        let found = find_unit(view.snapshot, unit).zip(view.snapshot.machines.find(machine));
        let group = found.map(|(unit, machine)| view.affinity_group_of(unit, machine));
        let members = group.into_iter().flatten();
        members
            .map(|unit| &view.snapshot.units[unit].name)
            .collect()
    }

    /// Whether the next plan gives a unit to another machine because this one does not run it: the
    /// machine has skipped it or cannot write its file, or the unit has failed too often or for
    /// lack of a need.
    pub fn is_rescheduling(&self, unit: &UnitName, machine: &MachineId) -> bool {
        let view = self.view();
        let unit = find_unit(view.snapshot, unit);
        let found = unit.zip(view.snapshot.machines.find(machine));
        found.is_some_and(|(unit, machine)| view.is_rescheduling(unit, machine))
    }

    /// What would become of the units of each of these machines if it failed. `cluster` is that of the
    /// latest update. A move lists up to `choices` machines, or all that have the replicas it needs.
    pub fn forecast<'a>(
        &mut self,
        cluster: &Cluster,
        machines: impl IntoIterator<Item = &'a MachineId>,
        choices: usize,
    ) -> Vec<Failover> {
        let of_machine = |id| self.cache.forecast(cluster, &self.context, id, choices);
        machines.into_iter().flat_map(of_machine).collect()
    }

    fn view(&self) -> View<'_> {
        self.cache.view()
    }
}

impl Cache {
    /// Puts every unit where it may stay, and places no pending unit.
    pub(crate) fn retain_only(
        &mut self,
        cluster: &Cluster,
        changes: &ChangeSet,
        context: &PlanContext,
    ) {
        // start without timers: only the leader knows how long a stop has waited
        self.turns = Turns::default();
        let mut pass = self.start(cluster, changes, context);
        pass.retain();
        pass.admit_restarts();
        let outcome = pass.finish();
        self.finish(outcome);
    }

    pub(crate) fn view(&self) -> View<'_> {
        View {
            snapshot: &self.snapshot,
            placements: &self.placements,
        }
    }
}

/// See [`Explainer::refusals`].
pub(crate) fn refusals(view: View<'_>, unit: &UnitName) -> Vec<(MachineId, Refusal)> {
    let Some(unit) = find_unit(view.snapshot, unit) else {
        return Vec::new();
    };
    let cycle = peer_cycle(view.snapshot, unit);
    let machines = &view.snapshot.machines;
    machines
        .members()
        .filter_map(|machine| {
            let refusal = view.check(unit, machine).err()?;
            Some((
                machines[machine].id.clone(),
                name_cycle(refusal, cycle.as_ref()),
            ))
        })
        .collect()
}

fn find_unit(snapshot: &Snapshot, name: &UnitName) -> Option<UnitKey> {
    let unit = snapshot.units.find(name.as_str())?;
    snapshot.units[unit].spec.is_some().then_some(unit)
}

impl View<'_> {
    /// The refusals of all rules, not only of the first that fails.
    fn check_all(self, unit: UnitKey, machine: MachineKey) -> Vec<Refusal> {
        if self.placements.is_on(unit, machine) {
            return Vec::new();
        }
        if self.snapshot.units[unit].requirements().is_none() {
            return vec![Refusal::UnitFileMissing];
        }
        let missing_peer = self.check_peers(unit, machine, &[]).err().map(|refusal| {
            let cycle = peer_cycle(self.snapshot, unit);
            name_cycle(refusal, cycle.as_ref())
        });
        let identity = self.check_identity(unit, machine).err();
        identity
            .into_iter()
            .chain(self.check_metadata(unit, machine))
            .chain(self.check_acceptance(unit, machine).err())
            .chain(self.check_availability(unit, machine).err())
            .chain(missing_peer)
            .chain(self.check_volumes(unit, machine, &[]).err())
            .chain(self.check_conflicts(unit, machine).err())
            .chain(self.check_capacity(unit, machine).err())
            .chain(self.check_conditions(unit, machine).err())
            .chain(self.check_needs(unit, machine).err())
            .collect()
    }
}

/// Reports a missing peer as a cycle if that peer waits for the unit itself, and so can never come.
fn name_cycle(refusal: Refusal, cycle: Option<&String>) -> Refusal {
    match (refusal, cycle) {
        (Refusal::MissingPeer(_), Some(cycle)) => Refusal::CircularPeers(cycle.clone()),
        (refusal, _) => refusal,
    }
}

/// The shortest chain of `MachineOf=` that leads from a unit back to itself, by breadth-first search.
fn peer_cycle(snapshot: &Snapshot, start: UnitKey) -> Option<String> {
    let mut predecessors: BTreeMap<UnitKey, UnitKey> = BTreeMap::new();
    let mut open = VecDeque::from([start]);
    while let Some(unit) = open.pop_front() {
        for peer in required_peers(snapshot, unit) {
            if let Entry::Vacant(entry) = predecessors.entry(peer) {
                entry.insert(unit);
                open.push_back(peer);
            }
        }
        if predecessors.contains_key(&start) {
            return Some(print_cycle(snapshot, &predecessors, start));
        }
    }
    None
}

fn print_cycle(
    snapshot: &Snapshot,
    predecessors: &BTreeMap<UnitKey, UnitKey>,
    start: UnitKey,
) -> String {
    let mut cycle = vec![start];
    let mut unit = predecessors[&start];
    while unit != start {
        cycle.push(unit);
        unit = predecessors[&unit];
    }
    cycle.push(start);
    let names = cycle
        .iter()
        .rev()
        .map(|&unit| snapshot.units[unit].name.as_str());
    names.collect::<Vec<_>>().join(" -> ")
}

/// The units without which a unit can run nowhere. Empty if its `MachineOf=` has a pattern without
/// `all:`, which requires no particular unit.
fn required_peers(snapshot: &Snapshot, unit: UnitKey) -> Vec<UnitKey> {
    let unit = &snapshot.units[unit];
    if unit.peers().any(|(_, peer)| peer.is_pattern() && !peer.all) {
        return Vec::new();
    }
    let patterns = unit.peers().filter_map(|(pattern, _)| pattern);
    patterns
        .flat_map(|pattern| snapshot.units_matching(pattern))
        .collect()
}
