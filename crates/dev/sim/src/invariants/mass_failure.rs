//! Invariant: when most machines are lost at once, their units stay assigned to them.

use std::collections::BTreeMap;

use model::{Cluster, MachineId};
use unitfile::UnitName;

use crate::units;

/// The units of lost machines, which must not be rescheduled. Empty unless there is a mass failure.
#[derive(Debug, Default)]
pub(crate) struct RetainedUnits(BTreeMap<UnitName, MachineId>);

impl RetainedUnits {
    /// The units on these machines, without global ones.
    pub(crate) fn of_machines(cluster: &Cluster, machines: &[MachineId]) -> RetainedUnits {
        let mut retained = BTreeMap::new();
        for machine in machines {
            let assignments = cluster.schedule.get(machine).into_iter().flatten();
            for (unit, _) in assignments {
                if !units::is_global(unit.as_str()) {
                    retained.insert(unit.clone(), machine.clone());
                }
            }
        }
        RetainedUnits(retained)
    }

    /// Finds a unit that is no longer assigned to its machine.
    pub(crate) fn check(&self, cluster: &Cluster) -> Option<String> {
        let is_assigned = |unit: &UnitName, machine: &MachineId| {
            let assignments = cluster.schedule.get(machine);
            assignments.is_some_and(|assignments| assignments.contains_key(unit))
        };
        let (unit, machine) = self
            .0
            .iter()
            .find(|(unit, machine)| !is_assigned(unit, machine))?;
        Some(format!(
            "{unit} was moved away from {machine} during a mass failure"
        ))
    }
}
