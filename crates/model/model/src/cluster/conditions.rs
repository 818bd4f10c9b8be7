//! What the checks of the machines have found, and which needs of units they leave unmet.
//!
//! A *subject* is something that a machine checks, such as a program or a user, and a *condition*
//! is the result. A *need* is a subject that a unit expects on its machine.

use unitfile::UnitName;

use crate::condition::{Checker, Condition, Need, Subject};
use crate::{Cluster, MachineId, Requirements};

impl Cluster {
    /// What a registered machine has published about a subject.
    pub fn condition(&self, machine: &MachineId, subject: &Subject) -> Option<&Condition> {
        self.machines.get(machine)?;
        self.conditions.get(machine)?.get(subject)
    }

    /// Whether the machines publish conditions. They begin when a leader has listed the checks.
    pub fn has_checks(&self) -> bool {
        self.checks.contains_key(&Checker::All)
    }

    /// Returns the first subject that a unit certainly needs, and that the machine has found
    /// missing.
    pub fn lack<'a>(&self, machine: &MachineId, unit: &'a Requirements) -> Option<&'a Subject> {
        let is_lacking = |need: &&Need| {
            need.is_certain
                && self
                    .condition(machine, &need.subject)
                    .is_some_and(Condition::is_false)
                && !self.supplies(&need.subject)
                && !self.has_started_without(&need.unit, &need.subject)
        };
        Some(&unit.needs.iter().find(is_lacking)?.subject)
    }

    /// Whether the cluster brings a subject along, so that no machine needs to have it in advance: one
    /// of its units, or a path within a managed volume.
    pub fn supplies(&self, subject: &Subject) -> bool {
        matches!(subject, Subject::Unit(name) if self.units.contains_key(name))
            || self.volumes.contain(subject)
    }

    /// Whether a unit has disproved a need: it has started on a machine that lacked it. A drop-in of the
    /// machine may replace its command, for example.
    ///
    /// Only the present version counts, and only if it has become ready or finished after the
    /// subject went missing. A start at 9:00 proves nothing about a program deleted at 10:00.
    fn has_started_without(&self, unit: &UnitName, subject: &Subject) -> bool {
        let hash = self.units.get(unit).map(|unit| unit.hash);
        self.unit_states
            .get(unit)
            .into_iter()
            .flatten()
            .any(|(id, state)| {
                let found = self.condition(id, subject).filter(|found| found.is_false());
                // `true_until` is 0 if the machine has never found the subject
                let missing_since = found.map(|found| found.true_until);
                let times = state.worked_at().zip(missing_since);
                Some(state.hash) == hash && times.is_some_and(|(worked, missing)| worked > missing)
            })
    }

    /// Whether a machine is about to publish its first result for a subject that all machines check.
    pub fn is_checking(&self, machine: &MachineId, subject: &Subject) -> bool {
        let listed = self.checks.get(&Checker::All);
        listed.is_some_and(|checks| checks.subjects.contains(subject))
            && self.condition(machine, subject).is_none()
    }
}
