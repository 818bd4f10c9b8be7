//! The stage `retain`: which units stay where the records have them.
//!
//! Units that run on one machine are considered before global ones, and all in order of name. So of
//! two units that exclude each other, a global one leaves, else the one with the later name. Units
//! that a machine has without being assigned to it come last: they evict no assigned unit.
//!
//! A *member* is a machine that is registered now. A lost or leaving machine has *departed*. It
//! keeps the units that have a [`Retention`] there, such as a grace period.
//!
//! The stage takes all units off the machines to check, and puts them back one by one, so that each
//! unit is checked against those before it. This happens only in memory. A unit's *peers* are the
//! units in its `MachineOf=`, and it is their *follower*.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{FailedAttempt, Refusal};

use crate::feasible::View;
use crate::pass::Pass;
use crate::placements::Placements;
use crate::snapshot::{MachineKey, Retention, Snapshot, UnitKey};

impl Pass<'_> {
    /// Checks the units of every machine in [`Work::machines`](crate::pass::Work::machines).
    pub(crate) fn retain(&mut self) {
        let unordered = std::mem::take(&mut self.work.machines);
        let machines = self.snapshot.machines.sorted_by_id(unordered);
        let previous_units: Vec<BTreeSet<UnitKey>> = machines
            .iter()
            .map(|&machine| self.clear_machine(machine))
            .collect();
        // a machine that loses a unit is reopened: pending and global units may try it again
        let mut reopened = std::mem::take(&mut self.work.reopened_machines);
        for (&machine, previous_units) in machines.iter().zip(&previous_units) {
            self.retain_units_on(machine);
            let mut previous_units = previous_units.iter();
            if previous_units.any(|&unit| !self.placements.is_on(unit, machine)) {
                reopened.insert(machine);
            }
        }
        self.vacated_machines.clear();
        self.reopen_machines(reopened);
        self.checked_machines = machines;
    }

    /// Takes all units off a machine, and returns them.
    fn clear_machine(&mut self, machine: MachineKey) -> BTreeSet<UnitKey> {
        self.placements.unrank_machine(machine);
        let units: BTreeSet<UnitKey> = self.placements.units_on(machine).collect();
        for &unit in &units {
            self.withdraw(unit, machine);
        }
        units
    }

    fn retain_units_on(&mut self, machine: MachineKey) {
        let units = self.recorded_units(machine);
        for &unit in &units {
            self.retain_unit(unit, machine);
        }
        if !self.snapshot.machines[machine].is_member() {
            self.retain_global_units_on_lost_machine(machine, &units);
        }
        self.evict_abandoned_followers(machine);
        self.placements.rank_machine(self.snapshot, machine);
    }

    /// The units that the records place on a machine, in the order in which they may stay.
    fn recorded_units(&self, machine: MachineKey) -> Vec<UnitKey> {
        let units = &self.snapshot.units;
        let recorded = self.snapshot.machines[machine]
            .recorded_units
            .iter()
            .copied()
            .filter(|&unit| units[unit].spec.is_some())
            .filter(|&unit| units[unit].belongs_on(machine));
        let mut ordered: Vec<UnitKey> = recorded.collect();
        ordered.sort_by_key(|&unit| {
            let is_unassigned = !units[unit].is_assigned_to(machine);
            (is_unassigned, units[unit].is_global(), &units[unit].name)
        });
        ordered
    }

    /// Puts a unit back on a machine if it may stay. Adding it to `work.units` makes the later
    /// stages look at it again.
    fn retain_unit(&mut self, unit: UnitKey, machine: MachineKey) {
        let is_global = self.snapshot.units[unit].is_global();
        if !is_global && self.placements.is_placed(unit) {
            // the records have it on several machines, and it stays on the first
            self.work.units.insert(unit);
        } else if !self.snapshot.machines[machine].is_member() {
            self.work.units.insert(unit);
            if self.snapshot.retention(unit, machine).is_some()
                && self.view().replacing_unit(unit, machine).is_none()
            {
                self.place(unit, machine);
            }
        } else {
            match self.view().check_stay(unit, machine) {
                Err(refusal) if self.admit_eviction(unit, machine, &refusal) => {
                    self.work.units.insert(unit);
                    self.evictions.insert((unit, machine), refusal);
                }
                // the unit may stay, or its eviction waits for the disruption budget
                _ => self.place(unit, machine),
            }
        }
    }

    /// Keeps the global units of a lost machine assigned for as long as any other unit stays there.
    /// The machine may return before it knows that it was lost, and would stop what is missing from
    /// its schedule.
    fn retain_global_units_on_lost_machine(&mut self, machine: MachineKey, units: &[UnitKey]) {
        if !self.view().retains_units(machine) {
            return;
        }
        for &unit in units {
            if self.snapshot.units[unit].is_global() && !self.placements.is_on(unit, machine) {
                self.place(unit, machine);
            }
        }
    }

    /// Evicts the units that lack a unit of their `MachineOf=`, or the unit that brings their
    /// volume. Then evicts the units that follow those.
    pub(crate) fn evict_abandoned_followers(&mut self, machine: MachineKey) {
        let units = &self.snapshot.units;
        let placed = self.placements.units_on(machine);
        let followers = units.sorted_by_name(
            placed
                .filter(|&unit| units[unit].has_peers() || self.snapshot.has_managed_volume(unit)),
        );
        let mut evicted_any = true;
        while evicted_any {
            evicted_any = false;
            for &unit in &followers {
                if !self.placements.is_on(unit, machine) {
                    continue;
                }
                if let Err(refusal) = self.view().check_peers_and_volumes(unit, machine)
                    && self.admit_eviction(unit, machine, &refusal)
                {
                    self.evict(unit, machine, refusal);
                    evicted_any = true;
                }
            }
        }
        // global units stay on a lost machine only beside another unit that does
        if !self.snapshot.machines[machine].is_member() && !self.view().retains_units(machine) {
            self.clear_machine(machine);
        }
    }
}

impl View<'_> {
    /// Whether a unit may stay on a member that runs it. Its peers are checked after all units of
    /// the machine have been considered.
    fn check_stay(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        if self.snapshot.units[unit].requirements().is_none() {
            // without its file, a unit stays unless another one excludes it
            return self.check_conflicts(unit, machine);
        }
        self.check_machine(unit, machine)?;
        self.check_acceptance(unit, machine)?;
        self.check_conflicts(unit, machine)?;
        // `running_apart` has the units that are up although the records have their volumes
        // elsewhere. They stay, because their machine corrects the records or stops them.
        if !self.snapshot.volumes.running_apart.contains(&unit) {
            self.check_transfers(unit, machine)?;
        }
        self.check_leaving(unit, machine)
    }

    /// Whether a unit still has the units of its `MachineOf=`, and one that brings the volumes it waits for.
    fn check_peers_and_volumes(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        self.check_peers(unit, machine, &[])?;
        if self.snapshot.volumes.running_apart.contains(&unit) {
            return Ok(());
        }
        self.check_arrival(unit, machine, &[])
    }

    /// Checks whether a unit may stay on a machine that is leaving. A leaving machine keeps a unit
    /// until it has stopped it, which it shows by deleting the unit's state. With
    /// `MoveOrder=start-first` the unit leaves at once, to start elsewhere before. A unit that has
    /// been taken off the machine does not return.
    fn check_leaving(self, unit: UnitKey, machine: MachineKey) -> Result<(), Refusal> {
        let has_to_leave = self.snapshot.machines[machine].is_leaving()
            && !self.snapshot.units[unit].is_global()
            && self.snapshot.retention(unit, machine).is_none();
        if !has_to_leave {
            return Ok(());
        }
        let unit = &self.snapshot.units[unit];
        let is_stopping = unit.is_assigned_to(machine) && unit.is_reported_by(machine);
        if is_stopping && !unit.starts_first() {
            return Ok(());
        }
        Err(Refusal::MachineLeaving)
    }

    /// Whether any unit stays assigned to a lost or leaving machine.
    pub(crate) fn retains_units(self, machine: MachineKey) -> bool {
        let mut units = self.placements.units_on(machine);
        units.any(|unit| self.snapshot.retention(unit, machine).is_some())
    }
}

/// The earliest time at which one of these happens:
///
/// - the retention of a unit on a departed machine ends;
/// - a machine no longer counts as recently lost;
/// - a pending, failing or skipped unit may try a machine again.
pub(crate) fn next_deadline(snapshot: &Snapshot, placements: &Placements) -> Option<Duration> {
    let departures = snapshot.departures.all.iter();
    let machines = departures.filter_map(|departure| snapshot.machines.find(&departure.id));
    let retained = machines.flat_map(|machine| {
        let units = placements.units_on(machine);
        units.filter_map(move |unit| match snapshot.retention(unit, machine)? {
            Retention::MoveDelay(end) | Retention::Grace(end) => Some(end),
            Retention::MassFailure(end) => end,
            Retention::Sticky => None,
        })
    });
    let is_down = |unit: &&UnitKey| {
        placements.pending().contains(unit)
            || snapshot.failing_units.contains(unit)
            || snapshot.skipped_units.contains(unit)
    };
    let down = snapshot.units_with_failed_attempts.iter().filter(is_down);
    let retries = down
        .flat_map(|&unit| snapshot.units[unit].failed_attempts.values())
        .map(FailedAttempt::retry_at)
        .filter(|&retry_at| retry_at > snapshot.departures.now);
    let expiry = snapshot.departures.next_expiry();
    retained.chain(expiry).chain(retries).min()
}
