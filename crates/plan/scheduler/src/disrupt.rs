//! The stage `disrupt`: moves running units that could stay where they are.
//!
//! There is one mechanism and seven causes, in this order:
//!
//! 1. an operator requests it (`fleetctl move`, `fleetctl rebalance --apply`);
//! 2. the machine cannot write the unit's file;
//! 3. the machine has lost the network of the unit's address (`Address=`);
//! 4. the unit keeps failing on the machine (`RescheduleAfter=`), or cannot be fetched there;
//! 5. the machine does not meet a condition of the unit, and has never run it;
//! 6. the machine is being drained;
//! 7. the unit has failed, and the machine lacks a program, file, user or free port that another one has.
//!
//! Units tied by `MachineOf=` move together, to a machine that is feasible for all of them. A move
//! never evicts other units: without such a machine the units stay.
//!
//! Requests and drains are planned stops, and ask the [`DisruptionBudget`]. The other causes repair
//! a unit.

mod group;
mod rebalance;
mod skipped;

use std::collections::{BTreeMap, BTreeSet};

use disruption_budget::{Cause, DisruptionBudget, Turns, Wait};
use model::pending_reason;
use model::{Cluster, MachineId, Readiness, Refusal};
use unitfile::UnitName;

use crate::feasible::{View, check_addresses};
use crate::pass::Pass;
use crate::snapshot::{MachineKey, Snapshot, UnitKey};

pub(crate) use group::AffinityGroup;
pub use rebalance::{Rebalance, rebalance};

/// Where a group of units should go.
#[derive(Clone, Copy)]
enum Destination {
    /// This machine and no other.
    Machine(MachineKey),
    /// The best feasible machine.
    Best,
}

impl Pass<'_> {
    /// Moves units for each of the seven causes.
    pub(crate) fn disrupt(&mut self) {
        self.apply_move_requests();
        self.move_unwritable_units();
        self.move_disconnected_units();
        self.move_failing_units();
        self.move_skipped_units();
        self.drain_machines();
        self.move_unequipped_units();
        self.place_displaced_units();
    }

    /// Moves a group of units off a machine. Returns whether there is a machine for them.
    fn relocate(
        &mut self,
        group: &[UnitKey],
        from: MachineKey,
        destination: Destination,
        reason: &Refusal,
    ) -> bool {
        let view = self.view();
        let machine = match destination {
            Destination::Machine(machine) => {
                view.check_group(group, machine).is_ok().then_some(machine)
            }
            Destination::Best => view.best_machine_for_group(group, Some(from)),
        };
        let Some(machine) = machine else {
            return false;
        };
        for &unit in group {
            self.evict(unit, from, reason.clone());
            self.place(unit, machine);
        }
        true
    }

    /// Moves the units that operators have asked to move. A request waits while the destination
    /// checks the unit's needs or its fleetd is down, or the disruption budget waits for another
    /// instance to start. It is dropped if the budget waits for instances that are down: the unit
    /// must not move at some unexpected time later.
    fn apply_move_requests(&mut self) {
        let requested = self.snapshot.move_requests.keys().copied();
        for unit in self.snapshot.units.sorted_by_name(requested) {
            let destination = &self.snapshot.move_requests[&unit];
            if let Some(from) = self.placements.machine_of(unit)
                && let Some(to) = self.snapshot.machines.find(destination)
                && from != to
                && !self.snapshot.units[unit].is_global()
            {
                let group = self.view().affinity_group_of(unit, from);
                let permission =
                    self.view()
                        .may_stop(self.cluster, self.turns, &group, from, Cause::Move);
                let must_wait = match permission {
                    // a request that is not postponed is dropped
                    Err(wait) if wait.is_stalled() => continue,
                    Err(_) => true,
                    Ok(()) => {
                        let member = self.snapshot.machines[to].member.as_ref();
                        member
                            .is_some_and(|member| member.restarting || self.is_checking(&group, to))
                    }
                };
                if must_wait {
                    self.postponed_moves.insert(unit);
                } else {
                    let reason = Refusal::MoveRequested;
                    self.relocate(&group, from, Destination::Machine(to), &reason);
                }
            }
        }
    }

    fn move_unwritable_units(&mut self) {
        let machines = self.snapshot.machines_with_unwritable_units.iter();
        let unwritable: BTreeSet<UnitKey> = machines
            .flat_map(|&machine| &self.snapshot.machines[machine].unwritable_units)
            .copied()
            .collect();
        for unit in self.snapshot.units.sorted_by_name(unwritable) {
            let is_unwritable = |machine: &MachineKey| {
                let units = &self.snapshot.machines[*machine].unwritable_units;
                units.contains(&unit)
            };
            let is_sticky = self.snapshot.units[unit].is_sticky();
            if let Some(from) = self.current_target(unit).filter(is_unwritable)
                && !is_sticky
            {
                self.reschedule(unit, from, &Refusal::UnitFilesUnwritable);
            }
        }
    }

    fn move_disconnected_units(&mut self) {
        let snapshot = self.snapshot;
        for machine in snapshot.machines.members() {
            let member = snapshot.machines[machine].member.as_ref();
            let Some(member) = member.filter(|member| !member.unusable_addresses.is_empty()) else {
                continue;
            };
            let refusal = |&unit: &UnitKey| {
                let requirements = snapshot.units[unit].requirements()?;
                let mut addresses = requirements.addresses.iter();
                addresses.find(|address| member.unusable_addresses.contains(&address.ip()))?;
                check_addresses(requirements, Some(member)).err()
            };
            for group in self.view().affinity_groups(machine) {
                let is_sticky = group.iter().any(|&unit| snapshot.units[unit].is_sticky());
                if let Some(reason) = group.iter().find_map(refusal).filter(|_| !is_sticky) {
                    self.relocate(&group, machine, Destination::Best, &reason);
                }
            }
        }
    }

    fn move_failing_units(&mut self) {
        let failing = self.snapshot.failing_units.iter().copied();
        for unit in self.snapshot.units.sorted_by_name(failing) {
            let requirements = self.snapshot.units[unit].requirements();
            let limit = requirements.and_then(|requirements| requirements.reschedule_after);
            if let Some(from) = self.current_target(unit)
                && self.view().leaves_after_failure(unit, from)
            {
                self.reschedule(unit, from, &Refusal::FailedRepeatedly(limit.unwrap_or(1)));
            }
        }
    }

    /// Moves failed services to a machine that has what they lack (cause 7).
    fn move_unequipped_units(&mut self) {
        let failed = self.snapshot.failed_services.iter().copied();
        for unit in self.snapshot.units.sorted_by_name(failed) {
            if let Some(from) = self.current_target(unit)
                && let Some((to, reason)) = self.view().better_equipped_machine(unit, from)
            {
                for member in self.view().affinity_group_of(unit, from) {
                    self.evict(member, from, reason.clone());
                    self.place(member, to);
                }
                // A drain has moved the unit from m1 to m2, where it failed, and it now returns to
                // m1. Record the attempt, so that the drain does not send it to m2 again at once.
                if self.snapshot.machines[to].cordon().is_some() {
                    self.rescheduled.push((unit, from));
                }
            }
        }
    }

    /// The unit's machine in the records, if that is registered and this plan has left the unit
    /// there.
    fn current_target(&self, unit: UnitKey) -> Option<MachineKey> {
        let entry = &self.snapshot.units[unit];
        let target = entry.assigned_target().filter(|_| !entry.is_global())?;
        let is_member = self.snapshot.machines[target].is_member();
        (is_member && self.placements.is_on(unit, target)).then_some(target)
    }

    /// Moves a unit because of problems on its machine. The next machine may have the same problem, so
    /// the attempt is recorded: the unit does not return before a pause, which grows each time.
    fn reschedule(&mut self, unit: UnitKey, from: MachineKey, reason: &Refusal) {
        let group = self.view().affinity_group_of(unit, from);
        if self.relocate(&group, from, Destination::Best, reason) {
            self.rescheduled.push((unit, from));
        }
    }

    fn drain_machines(&mut self) {
        let members: Vec<MachineKey> = self.snapshot.machines.members().collect();
        for machine in members {
            let cordon = self.snapshot.machines[machine].cordon();
            let Some((cordon, max)) = cordon.and_then(|cordon| Some((cordon, cordon.drain?)))
            else {
                continue;
            };
            let max = usize::try_from(max).unwrap_or(usize::MAX);
            let max_moves = max.saturating_sub(self.snapshot.moving_units(machine).count());
            let reason = Refusal::Cordoned(cordon.reason.clone());
            self.drain_machine(machine, max_moves, &reason);
        }
    }

    /// Moves units until `max_moves` of them are on their way. The last group may exceed that.
    fn drain_machine(&mut self, machine: MachineKey, max_moves: usize, reason: &Refusal) {
        let mut remaining = max_moves;
        for group in self.view().affinity_groups(machine) {
            if remaining == 0 {
                return;
            }
            let Some(to) = self.drain_destination(&group, machine) else {
                continue;
            };
            // wait while the destination checks the needs of the units
            if self.is_checking(&group, to) {
                continue;
            }
            let has_moved = self.relocate(&group, machine, Destination::Machine(to), reason);
            if !has_moved {
                continue;
            }
            let snapshot = self.snapshot;
            // a working unit that might fail on its new machine may have to come back
            for &unit in &group {
                let may_fail = snapshot.unmet_needs(unit, to).next().is_some()
                    || self.view().is_port_taken(unit, to);
                if may_fail && snapshot.units[unit].works_on.is_some() {
                    self.may_return.insert(unit);
                }
            }
            let moving = group
                .iter()
                .filter(|&&key| !snapshot.waits_for_job(key, &group));
            remaining = remaining.saturating_sub(moving.count());
        }
    }

    /// Where a drain sends a group. `None` if the group is sticky, must wait for the disruption
    /// budget, or fits nowhere else.
    fn drain_destination(&self, group: &[UnitKey], from: MachineKey) -> Option<MachineKey> {
        if self.snapshot.sticky_unit(group, from).is_some() {
            return None;
        }
        let view = self.view();
        view.may_stop(self.cluster, self.turns, group, from, Cause::Drain)
            .ok()?;
        view.best_machine_for_group(group, Some(from))
    }

    /// Finds machines for the units that followed moved units, and for pending units that fit now.
    pub(crate) fn place_displaced_units(&mut self) {
        for machine in self.vacated_machines.clone() {
            self.evict_abandoned_followers(machine);
        }
        self.reopen_vacated_machines();
        self.place_pending();
    }
}

impl Snapshot {
    /// The unit that keeps a group on a machine while it is drained: its data does not move.
    fn sticky_unit(&self, group: &[UnitKey], machine: MachineKey) -> Option<UnitKey> {
        let cordon = self.machines[machine].cordon();
        if cordon.is_some_and(|cordon| cordon.drain_sticky) {
            return None;
        }
        let mut members = group.iter().copied();
        members.find(|&unit| self.units[unit].is_sticky())
    }

    /// Whether a unit can move only when a job has ended. That holds for a running `backup.service`,
    /// and for its timer or path unit if `backup.service` is among `others`.
    fn waits_for_job(&self, unit: UnitKey, others: &[UnitKey]) -> bool {
        let is_its_job = |&other: &UnitKey| {
            self.units[other].runs_job && (self.follows(unit, other) || self.follows(other, unit))
        };
        let is_trigger = matches!(self.units[unit].name.suffix(), "timer" | "path");
        self.units[unit].runs_job || (is_trigger && others.iter().any(is_its_job))
    }

    /// The units that may be on their way from a machine: those that have not stopped there, and
    /// those that have not settled on another member.
    ///
    /// The records do not say where a unit has come from, so any starting unit counts, unless it
    /// waits for a job. That may slow a drain down, but it lets a new leader continue from the
    /// records alone.
    pub(crate) fn moving_units(&self, machine: MachineKey) -> impl Iterator<Item = &UnitName> {
        let is_other_member =
            move |target: MachineKey| target != machine && self.machines[target].is_member();
        let jobs = self.units.iter().filter(|(_, unit)| unit.runs_job);
        let jobs: Vec<UnitKey> = jobs.map(|(key, _)| key).collect();
        self.units
            .iter()
            .filter(move |(key, _)| !self.waits_for_job(*key, &jobs))
            .filter(move |(_, unit)| {
                let mut reports = unit.reports.iter();
                let is_arriving = !unit.settled && unit.target.is_some_and(is_other_member);
                is_arriving || reports.any(|report| report.lingering && report.machine == machine)
            })
            .map(|(_, unit)| &unit.name)
    }
}

impl View<'_> {
    /// Asks the disruption budget whether a group may leave its machine, after the moves of this
    /// plan so far.
    pub(crate) fn may_stop(
        self,
        cluster: &Cluster,
        turns: &Turns,
        group: &[UnitKey],
        machine: MachineKey,
        cause: Cause<'_>,
    ) -> Result<(), Wait> {
        let units = &self.snapshot.units;
        let planned = |name: &UnitName| {
            let unit = units
                .find(name.as_str())
                .filter(|&key| !units[key].is_global())?;
            match self.placements.machine_of(unit) {
                machine if machine == units[unit].target => None,
                Some(_) => Some(Readiness::Starting),
                None => Some(Readiness::Idle),
            }
        };
        let names = Vec::from_iter(group.iter().map(|&unit| &units[unit].name));
        let machine = &self.snapshot.machines[machine].id;
        turns
            .inform(DisruptionBudget::with_plan(cluster, &planned))
            .may_stop(machine, &names, cause)
    }

    /// See [`Explainer::is_rescheduling`](crate::Explainer::is_rescheduling).
    pub(crate) fn is_rescheduling(self, unit: UnitKey, machine: MachineKey) -> bool {
        let snapshot = self.snapshot;
        if !self.placements.is_on(unit, machine) {
            let mut others = snapshot
                .machines
                .members()
                .filter(|&other| other != machine);
            return others.any(|other| self.check(unit, other).is_ok());
        }
        if self.next_attempt(unit).is_some()
            || self.better_equipped_machine(unit, machine).is_some()
        {
            return true;
        }
        let is_unwritable = snapshot.machines[machine].unwritable_units.contains(&unit)
            && !snapshot.units[unit].is_sticky();
        let must_leave = is_unwritable || self.leaves_after_failure(unit, machine);
        if !must_leave {
            return false;
        }
        let group = self.affinity_group_of(unit, machine);
        self.best_machine_for_group(&group, Some(machine)).is_some()
    }

    /// Whether a unit fails on a machine, and should try another one. If other units are tied to
    /// it, this requires `RescheduleAfter=`, because they would move too and may be running.
    fn leaves_after_failure(self, unit: UnitKey, machine: MachineKey) -> bool {
        let requirements = self.snapshot.units[unit].requirements();
        self.snapshot.failing_units.contains(&unit)
            && (requirements.is_some_and(|requirements| requirements.reschedule_after.is_some())
                || self.affinity_group_of(unit, machine).len() == 1)
    }

    /// The units that a drain cannot take off a machine, each with the reason.
    pub(crate) fn drain_blocked(self, machine: MachineKey) -> BTreeMap<UnitName, String> {
        let units = &self.snapshot.units;
        let mut blocked = BTreeMap::new();
        for group in self.affinity_groups(machine) {
            if let Some(reason) = self.drain_blocker(&group, machine) {
                let names = group.iter().map(|&unit| units[unit].name.clone());
                blocked.extend(names.map(|name| (name, reason.clone())));
            }
        }
        blocked
    }

    pub(crate) fn drain_blocker(self, group: &[UnitKey], machine: MachineKey) -> Option<String> {
        self.refused_elsewhere(group, machine).or_else(|| {
            let sticky = self.snapshot.sticky_unit(group, machine)?;
            let sticky = &self.snapshot.units[sticky].name;
            Some(format!(
                "{sticky} is sticky (Sticky=yes); \"fleetctl drain --sticky\" moves it"
            ))
        })
    }

    /// Why no other machine may run a group. `None` if one may.
    pub(crate) fn refused_elsewhere(
        self,
        group: &[UnitKey],
        machine: MachineKey,
    ) -> Option<String> {
        let machines = &self.snapshot.machines;
        // `None` as soon as one machine accepts the group
        let from_all: Option<Vec<(MachineId, Refusal)>> = machines
            .members()
            .filter(|&other| other != machine)
            .map(|other| {
                let refusal = self.check_destination(group, other).err()?;
                Some((machines[other].id.clone(), refusal))
            })
            .collect();
        let refusals = from_all?;
        Some(pending_reason(&refusals, refusals.len()))
    }
}
