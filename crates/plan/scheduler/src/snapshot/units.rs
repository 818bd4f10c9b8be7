//! The units of a snapshot.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use model::glob::Pattern;
use model::requirements::Peer;
use model::{Assignment, FailedAttempt, MachineId, Requirements, Resources, UnitRecord};
use slab::Slab;
use smallvec::SmallVec;
use unitfile::{Hash, UnitName};

use super::{MachineKey, MachineSet, PatternKey, SelectorKey, UnitKey};

/// Every unit name that any record mentions.
#[derive(Default)]
pub(crate) struct Units {
    units: Slab<Unit>,
    by_name: BTreeMap<UnitName, UnitKey>,
}

/// What the records say about one unit name.
pub(crate) struct Unit {
    pub(crate) name: UnitName,
    /// The record `unit/<name>`.
    pub(crate) record: Option<UnitRecord>,
    /// What the unit asks of its machines; `None` if it should run on no machine.
    pub(crate) spec: Option<Spec>,
    /// The machine that the scheduler has chosen for the unit: the record `target/<name>`.
    pub(crate) target: Option<MachineKey>,
    /// The records `schedule/<machine>/<name>`, in order of machine key.
    pub(crate) assignments: SmallVec<[(MachineKey, Assignment); 1]>,
    /// The machines that publish a state of the unit, in order of machine key.
    pub(crate) reports: SmallVec<[Report; 1]>,
    /// The unit was destroyed, and machines may still have to remove it.
    pub(crate) destroyed: bool,
    /// The unit has reached its desired state on its target, or has failed to.
    pub(crate) settled: bool,
    /// The latest attempts to run the current version of the unit on machines that it has left.
    pub(crate) failed_attempts: BTreeMap<MachineId, FailedAttempt>,
    /// Whether a machine reports the unit as a running job (`Type=oneshot`), which may take hours.
    pub(crate) runs_job: bool,
    /// A machine on which the present version works, and when it has started there.
    pub(crate) works_on: Option<WorkingCopy>,
    /// Whether it is a service that has failed on its target, and that restarts by systemd do not help.
    pub(crate) keeps_failing: bool,
    /// For a failed service: the machines on which it is known to have run.
    pub(crate) ran_on: Vec<MachineId>,
    /// The target with the condition that it does not meet, if the unit may try another machine.
    pub(crate) skipped: Option<Skip>,
}

/// A copy of a unit that is ready, or has finished successfully.
#[derive(Clone, Copy)]
pub(crate) struct WorkingCopy {
    pub(crate) machine: MachineKey,
    pub(crate) since: u64,
}

/// A start that systemd has skipped because of a condition, such as `ConditionPathExists=`.
pub(crate) struct Skip {
    pub(crate) machine: MachineKey,
    pub(crate) condition: String,
}

/// What matters to the scheduler in one machine's state of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) machine: MachineKey,
    /// The machine has the unit although no record assigns it there or orders its removal.
    pub(crate) unassigned_copy: bool,
    /// The unit has another target, and this machine has not finished stopping its copy.
    pub(crate) lingering: bool,
}

/// What a unit asks of the machines that run it. Patterns and selectors are stored by key.
pub(crate) struct Spec {
    /// `None` while the unit file is missing: the unit stays where it is and moves nowhere.
    pub(crate) requirements: Option<Arc<Requirements>>,
    /// The unit runs on every feasible machine.
    pub(crate) global: bool,
    pub(crate) selector: Option<SelectorKey>,
    pub(crate) conflicts: Box<[PatternKey]>,
    pub(crate) replaces: Box<[PatternKey]>,
    /// `MachineOf=`, in order; `None` for a malformed pattern, which matches no unit.
    pub(crate) peers: Box<[Option<PatternKey>]>,
    /// `AvoidUnits=`, with weights.
    pub(crate) avoided_units: Box<[(i32, PatternKey)]>,
    /// The instances of the same template, if the unit limits or spreads them.
    pub(crate) siblings: Option<PatternKey>,
    /// The patterns, of any unit, that match this unit's name.
    pub(crate) matched_by: SmallVec<[PatternKey; 2]>,
}

impl Spec {
    pub(crate) fn reservation(&self) -> Resources {
        let requirements = self.requirements.as_ref();
        requirements.map_or(Resources::default(), |requirements| {
            requirements.reservation
        })
    }

    /// Every pattern that the unit file contains, as often as it contains it.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = PatternKey> + '_ {
        let conflicts = self.conflicts.iter().copied();
        conflicts
            .chain(self.replaces.iter().copied())
            .chain(self.peers.iter().flatten().copied())
            .chain(self.avoided_units.iter().map(|&(_, pattern)| pattern))
            .chain(self.siblings)
    }
}

impl Unit {
    fn new(name: &UnitName) -> Self {
        Unit {
            name: name.clone(),
            record: None,
            spec: None,
            target: None,
            assignments: SmallVec::new(),
            reports: SmallVec::new(),
            destroyed: false,
            settled: true,
            failed_attempts: BTreeMap::new(),
            runs_job: false,
            works_on: None,
            keeps_failing: false,
            ran_on: Vec::new(),
            skipped: None,
        }
    }

    pub(crate) fn is_global(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.global)
    }

    /// The requirements of a unit that should run, if its unit file is there.
    pub(crate) fn requirements(&self) -> Option<&Arc<Requirements>> {
        self.spec.as_ref()?.requirements.as_ref()
    }

    pub(crate) fn is_sticky(&self) -> bool {
        self.requirements()
            .is_some_and(|requirements| requirements.sticky)
    }

    /// Whether the unit must be up on its new machine before the old one stops it.
    pub(crate) fn starts_first(&self) -> bool {
        self.requirements()
            .is_some_and(|requirements| requirements.start_first)
    }

    pub(crate) fn assignment(&self, machine: MachineKey) -> Option<&Assignment> {
        let position = self
            .assignments
            .binary_search_by_key(&machine, |(machine, _)| *machine);
        Some(&self.assignments[position.ok()?].1)
    }

    pub(super) fn set_assignment(&mut self, machine: MachineKey, assignment: Option<Assignment>) {
        let position = self
            .assignments
            .binary_search_by_key(&machine, |(machine, _)| *machine);
        match (position, assignment) {
            (Ok(at), Some(assignment)) => self.assignments[at].1 = assignment,
            (Ok(at), None) => drop(self.assignments.remove(at)),
            (Err(at), Some(assignment)) => self.assignments.insert(at, (machine, assignment)),
            (Err(_), None) => {}
        }
    }

    /// The target, if the unit is also assigned to it.
    pub(crate) fn assigned_target(&self) -> Option<MachineKey> {
        self.target
            .filter(|&machine| self.assignment(machine).is_some())
    }

    /// Machines that have the unit although no record mentions them.
    pub(crate) fn unassigned_copies(&self) -> impl Iterator<Item = MachineKey> + '_ {
        let copies = self.reports.iter().filter(|report| report.unassigned_copy);
        copies.map(|report| report.machine)
    }

    /// The failed attempt on a machine since the unit's latest start request. Always `None` for a
    /// global unit, which is tried everywhere.
    pub(crate) fn attempt_since_start(&self, machine: &MachineId) -> Option<&FailedAttempt> {
        let attempt = self.failed_attempts.get(machine)?;
        let requested_at = Duration::from_millis(self.record.as_ref()?.start_request);
        (requested_at <= attempt.at && !self.is_global()).then_some(attempt)
    }

    /// The condition because of which a machine has just skipped the unit.
    pub(crate) fn unmet_condition(&self, machine: MachineKey) -> Option<&String> {
        let skipped = self.skipped.as_ref().filter(|skip| skip.machine == machine);
        skipped.map(|skip| &skip.condition)
    }

    pub(crate) fn is_reported_by(&self, machine: MachineKey) -> bool {
        self.report(machine).is_some()
    }

    fn report(&self, machine: MachineKey) -> Option<&Report> {
        let position = self
            .reports
            .binary_search_by_key(&machine, |report| report.machine);
        self.reports.get(position.ok()?)
    }

    /// Whether a machine is among the [`recorded_machines`](Self::recorded_machines), without a look at
    /// all those of a global unit.
    pub(crate) fn belongs_on(&self, machine: MachineKey) -> bool {
        if self.is_global() {
            self.assignment(machine).is_some() || self.has_unassigned_copy_on(machine)
        } else {
            self.recorded_machines().contains(machine)
        }
    }

    fn has_unassigned_copy_on(&self, machine: MachineKey) -> bool {
        self.report(machine)
            .is_some_and(|report| report.unassigned_copy)
    }

    /// Where the unit belongs according to the records. A global unit: every machine that it is
    /// assigned to or that has a copy. Any other: its target, else the machines that it is assigned to,
    /// else those that have a copy.
    pub(crate) fn recorded_machines(&self) -> MachineSet {
        let assigned = self.assignments.iter().map(|&(machine, _)| machine);
        match self.target {
            _ if self.is_global() => assigned.chain(self.unassigned_copies()).collect(),
            Some(target) => [target].into_iter().collect(),
            None if self.assignments.is_empty() => self.unassigned_copies().collect(),
            None => assigned.collect(),
        }
    }

    /// Whether any record ties the unit to this machine.
    pub(crate) fn is_assigned_to(&self, machine: MachineKey) -> bool {
        self.target == Some(machine) || self.assignment(machine).is_some()
    }

    /// Whether any record, or an unassigned copy, ties the unit to this machine.
    pub(super) fn is_recorded_on(&self, machine: MachineKey) -> bool {
        self.is_assigned_to(machine) || self.has_unassigned_copy_on(machine)
    }

    /// The unit files that the unit's records mention.
    pub(crate) fn unit_files(&self) -> impl Iterator<Item = Hash> + '_ {
        let record = self.record.iter().flat_map(UnitRecord::unit_files);
        record.chain(
            self.assignments
                .iter()
                .map(|(_, assignment)| assignment.hash),
        )
    }

    /// Whether the unit's record was lost rather than destroyed. The scheduler leaves such a unit
    /// alone.
    pub(crate) fn is_orphaned(&self) -> bool {
        self.record.is_none() && !self.destroyed
    }

    /// Whether no record mentions the unit any more.
    pub(crate) fn is_unrecorded(&self) -> bool {
        self.record.is_none()
            && self.target.is_none()
            && self.assignments.is_empty()
            && self.unassigned_copies().next().is_none()
    }

    /// The items of `MachineOf=` with the keys of their patterns.
    pub(crate) fn peers(&self) -> impl Iterator<Item = (Option<PatternKey>, &Peer)> {
        let patterns = self.spec.as_ref().map_or(&[][..], |spec| &spec.peers);
        let peers = self
            .requirements()
            .map_or(&[][..], |requirements| &requirements.peers);
        patterns.iter().copied().zip(peers)
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.spec
            .as_ref()
            .is_some_and(|spec| !spec.peers.is_empty())
    }

    pub(crate) fn is_matched_by(&self, pattern: PatternKey) -> bool {
        let spec = self.spec.as_ref();
        spec.is_some_and(|spec| spec.matched_by.contains(&pattern))
    }
}

impl Units {
    /// All these names, in order.
    pub(super) fn new<'a>(names: impl Iterator<Item = &'a UnitName>) -> Self {
        let mut units = Slab::new();
        let by_name = names
            .map(|name| (name.clone(), units.insert(Unit::new(name))))
            .collect();
        Units { units, by_name }
    }

    pub(crate) fn len(&self) -> usize {
        self.units.len()
    }

    pub(crate) fn contains(&self, unit: UnitKey) -> bool {
        self.units.contains(unit)
    }

    pub(crate) fn find(&self, name: &str) -> Option<UnitKey> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (UnitKey, &Unit)> {
        self.units.iter()
    }

    /// The keys of all units, in order of name.
    pub(crate) fn keys_by_name(&self) -> impl Iterator<Item = UnitKey> + '_ {
        self.by_name.values().copied()
    }

    /// These units in order of name.
    pub(crate) fn sorted_by_name(&self, units: impl IntoIterator<Item = UnitKey>) -> Vec<UnitKey> {
        let mut sorted: Vec<UnitKey> = units.into_iter().collect();
        sorted.sort_by(|&a, &b| self[a].name.cmp(&self[b].name));
        sorted
    }

    /// The units that should run and that `pattern` matches, in order of name.
    pub(crate) fn matching<'s>(
        &'s self,
        pattern: &'s Pattern,
    ) -> impl Iterator<Item = UnitKey> + 's {
        let prefix = pattern.prefix();
        let from_prefix = (Bound::Included(prefix), Bound::Unbounded);
        self.by_name
            .range::<str, _>(from_prefix)
            .take_while(move |(name, _)| {
                if pattern.is_literal() {
                    name.as_str() == prefix
                } else {
                    name.as_str().starts_with(prefix)
                }
            })
            .filter(|(name, _)| pattern.matches(name.as_str()))
            .map(|(_, &unit)| unit)
            .filter(|&unit| self[unit].spec.is_some())
    }

    /// The key of a name, which is added if it is new.
    pub(super) fn find_or_add(&mut self, name: &UnitName) -> UnitKey {
        if let Some(&unit) = self.by_name.get(name) {
            return unit;
        }
        let unit = self.units.insert(Unit::new(name));
        self.by_name.insert(name.clone(), unit);
        unit
    }

    pub(super) fn remove(&mut self, unit: UnitKey) {
        let removed = self.units.remove(unit);
        self.by_name.remove(&removed.name);
    }

    pub(super) fn get_mut(&mut self, unit: UnitKey) -> &mut Unit {
        &mut self.units[unit]
    }
}

impl std::ops::Index<UnitKey> for Units {
    type Output = Unit;

    fn index(&self, unit: UnitKey) -> &Unit {
        &self.units[unit]
    }
}
