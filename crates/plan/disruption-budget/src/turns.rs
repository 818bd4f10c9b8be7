//! Stops that wait for their turn, and must happen in the end.

use std::time::Duration;

use model::MachineId;
use unitfile::UnitName;

use crate::instances::Stops;
use crate::{Cause, DisruptionBudget, Timers, Wait};

/// The stops that one plan has admitted, and how long the others have waited.
#[derive(Debug, Default)]
pub struct Turns {
    admitted: Stops,
    timers: Timers<(MachineId, UnitName)>,
}

impl Turns {
    /// Begins a plan. The records show the stops of the previous one.
    pub fn begin_plan(&mut self, now: Duration) {
        self.admitted.clear();
        self.timers.begin_plan(now);
    }

    /// Returns a budget that knows the stops which this plan has admitted.
    pub fn inform<'a>(&'a self, budget: DisruptionBudget<'a>) -> DisruptionBudget<'a> {
        DisruptionBudget {
            admitted: Some(&self.admitted),
            ..budget
        }
    }

    /// Admits a stop if the budget agrees, or if the wait has reached its limit.
    ///
    /// # Errors
    /// What the stop waits for.
    pub fn admit(
        &mut self,
        budget: DisruptionBudget<'_>,
        machine: &MachineId,
        units: &[&UnitName],
        cause: Cause<'_>,
    ) -> Result<(), Wait> {
        if let Err(wait) = self.inform(budget).may_stop(machine, units, cause)
            && !self
                .timers
                .has_reached((machine.clone(), wait.unit().clone()), wait.limit())
        {
            return Err(wait);
        }
        let admitted = self.admitted.entry(machine.clone()).or_default();
        admitted.extend(units.iter().copied().cloned());
        Ok(())
    }

    /// When the next wait of this plan reaches its limit.
    pub fn next_limit(&self) -> Option<Duration> {
        self.timers.next_limit()
    }
}
