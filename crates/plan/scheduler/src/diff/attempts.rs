//! What the leader remembers about a unit's machines: where it did not run, and where it did.

use std::collections::{BTreeMap, BTreeSet};

use model::{Change, Cluster, DesiredState, FailedAttempt, MachineId, RanOn, Reschedule};
use unitfile::UnitName;

use crate::pass::Pass;
use crate::snapshot::{MachineKey, Unit, UnitKey};

impl Pass<'_> {
    /// Records the machines that did not run a unit, and deletes such records of units that have
    /// another file or should not run.
    pub(super) fn reschedule_changes(&self, cluster: &Cluster) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut moved_units = BTreeSet::new();
        let mut attempts = self.rescheduled.clone();
        // sort by name, because the order of keys depends on earlier plans
        let (units, machines) = (&self.snapshot.units, &self.snapshot.machines);
        attempts.sort_by_key(|&(unit, machine)| (&units[unit].name, &machines[machine].id));
        for (unit, machine) in attempts {
            let unit = &units[unit];
            if let Some(record) = &unit.record {
                moved_units.insert(&unit.name);
                changes.push(Change::RecordReschedule {
                    unit: unit.name.clone(),
                    reschedule: Reschedule {
                        machine: machines[machine].id.clone(),
                        hash: record.hash,
                        attempts: self.with_attempt(unit, machine),
                    },
                });
            }
        }
        let is_current = |unit: &UnitName, rescheduled: &Reschedule| {
            cluster.units.get(unit).is_some_and(|unit| {
                unit.hash == rescheduled.hash && unit.desired != DesiredState::Inactive
            })
        };
        let outdated = cluster
            .reschedules
            .iter()
            .filter(|(unit, rescheduled)| {
                !moved_units.contains(unit) && !is_current(unit, rescheduled)
            })
            .map(|(unit, _)| Change::ClearReschedule { unit: unit.clone() });
        changes.extend(outdated);
        changes
    }

    /// The failed attempts of a unit with the latest one, on `machine`.
    fn with_attempt(&self, unit: &Unit, machine: MachineKey) -> BTreeMap<MachineId, FailedAttempt> {
        let id = &self.snapshot.machines[machine].id;
        let mut attempts = unit.failed_attempts.clone();
        let previous = attempts.get(id).map_or(0, |attempt| attempt.count);
        let attempt = FailedAttempt {
            at: self.snapshot.departures.now,
            count: previous.saturating_add(1),
            condition: unit.unmet_condition(machine).cloned().unwrap_or_default(),
        };
        attempts.insert(id.clone(), attempt);
        attempts
    }

    /// Records the first run of a unit with conditions on a machine, and the machine to which a drained
    /// unit may return. Deletes the records of destroyed units.
    pub(super) fn ran_on_changes(&self, cluster: &Cluster) -> Vec<Change> {
        let first_runs = self.snapshot.first_runs.union(&self.may_return).copied();
        let first_runs = self.snapshot.units.sorted_by_name(first_runs).into_iter();
        let is_destroyed = |unit: &&UnitName| !cluster.units.contains_key(*unit);
        let destroyed = cluster.ran_on.keys().filter(is_destroyed);
        first_runs
            .filter_map(|unit| self.with_first_run(cluster, unit))
            .chain(destroyed.map(|unit| Change::RecordRanOn {
                unit: unit.clone(),
                record: None,
            }))
            .collect()
    }

    /// Adds a unit's target to its record. Machines that the cluster has forgotten are left out, so
    /// that the record does not grow forever.
    fn with_first_run(&self, cluster: &Cluster, unit: UnitKey) -> Option<Change> {
        let unit = &self.snapshot.units[unit];
        let target = &self.snapshot.machines[unit.target?].id;
        let is_known = |id: &&MachineId| {
            cluster.machines.contains_key(*id) || cluster.lost_machines.contains_key(*id)
        };
        let earlier = cluster.ran_on.get(&unit.name).into_iter();
        let earlier = earlier.flat_map(|record| &record.machines).filter(is_known);
        let machines = earlier.chain([target]).cloned().collect();
        Some(Change::RecordRanOn {
            unit: unit.name.clone(),
            record: Some(RanOn { machines }),
        })
    }
}
