//! Looks for a machine that meets the conditions of a unit, which only systemd can evaluate.
//!
//! The unit tries one machine after the other, and stays on the last one if all skip it. After a
//! pause it tries them again, unless that would restart the units that follow it.

use model::{DesiredState, Refusal};

use super::{AffinityGroup, Destination};
use crate::feasible::View;
use crate::pass::Pass;
use crate::snapshot::{MachineKey, UnitKey};

/// The move of a skipped unit to the next machine.
pub(crate) struct Attempt {
    group: AffinityGroup,
    from: MachineKey,
    to: MachineKey,
    reason: Refusal,
}

impl Pass<'_> {
    pub(super) fn move_skipped_units(&mut self) {
        let skipped = self.snapshot.skipped_units.iter().copied();
        for unit in self.snapshot.units.sorted_by_name(skipped) {
            let Some(attempt) = self.view().next_attempt(unit) else {
                continue;
            };
            let (from, to) = (attempt.from, Destination::Machine(attempt.to));
            // Record the attempt only if the assignment is unchanged. After a request to start the
            // unit again, the report is about the previous start, so the machine is tried again
            // without a pause.
            let assigned = self.snapshot.units[unit].assignment(from);
            let is_report_current = assigned == self.assignment(unit, from).as_ref();
            if self.relocate(&attempt.group, from, to, &attempt.reason) && is_report_current {
                self.rescheduled.push((unit, from));
            }
        }
    }
}

impl View<'_> {
    /// The next attempt for a unit that its machine has skipped. `None` if the unit stays.
    pub(crate) fn next_attempt(self, unit: UnitKey) -> Option<Attempt> {
        let skip = self.snapshot.units[unit].skipped.as_ref()?;
        let (from, condition) = (skip.machine, skip.condition.clone());
        if !self.placements.is_on(unit, from) || !self.snapshot.machines[from].is_member() {
            return None;
        }
        let group = self.affinity_group_of(unit, from);
        let (units, machines) = (&self.snapshot.units, &self.snapshot.machines);
        let followers = group.iter().filter(|&&other| other != unit);
        let mut records = followers.filter_map(|&other| units[other].record.as_ref());
        let may_repeat = records.all(|record| record.desired != DesiredState::Launched);
        let to = self.best_machine_where(unit, |machine| {
            let earlier = units[unit].attempt_since_start(&machines[machine].id);
            machine != from
                && (may_repeat || earlier.is_none())
                && self.check_conditions(unit, machine).is_ok()
                && self.check_group(&group, machine).is_ok()
        })?;
        Some(Attempt {
            group,
            from,
            to,
            reason: Refusal::ConditionUnmet(condition),
        })
    }
}
