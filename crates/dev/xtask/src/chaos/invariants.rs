//! The invariant of a chaos run: a fault affects only the units of the machine that it hits.

use super::observe::{Instance, StartCounts, UnitState, UnitStates};
use super::workload::{Placement, Unit};

/// The machine whose units a fault may affect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Impact {
    /// No unit may be affected.
    None,
    /// This machine was disconnected for longer than its lease. It must stop the units that were
    /// rescheduled, and no others.
    Disconnected(String),
    /// This machine was down: all its units have been started again.
    Down(String),
}

impl Impact {
    fn was_down(&self, machine: &str) -> bool {
        matches!(self, Impact::Down(affected) if affected == machine)
    }

    fn was_disconnected(&self, machine: &str) -> bool {
        matches!(self, Impact::Disconnected(affected) if affected == machine)
    }
}

/// Compares the cluster before and after a fault and describes each violation in one line.
///
/// Both states are those of a converged cluster, so every unit already has its expected placement.
pub(super) fn violations(
    units: &[Unit],
    impact: &Impact,
    before: &UnitStates,
    after: &UnitStates,
    starts: &StartCounts,
) -> Vec<String> {
    let mut violations = Vec::new();
    for unit in units {
        let check = UnitCheck {
            unit,
            impact,
            before,
            after,
        };
        violations.extend(check.disturbed_instances());
        violations.extend(check.unexpected_instances());
        violations.extend(check.unexpected_starts(starts));
    }
    violations
}

/// One unit before and after a fault.
struct UnitCheck<'a> {
    unit: &'a Unit,
    impact: &'a Impact,
    before: &'a UnitStates,
    after: &'a UnitStates,
}

impl UnitCheck<'_> {
    /// Instances on unaffected machines that were stopped or restarted.
    fn disturbed_instances(&self) -> Vec<String> {
        self.instances(self.before)
            .filter(|((_, machine), _)| !self.impact.was_down(machine))
            .filter(|(instance, state)| !self.is_unchanged(instance, state))
            .filter(|(instance, _)| !self.was_rescheduled(instance))
            .map(|(instance, old)| {
                let (unit, machine) = instance;
                let new = self
                    .after
                    .get(instance)
                    .map_or("gone".to_owned(), UnitState::to_string);
                format!("{unit} on {machine} was disturbed: before {old}; after {new}")
            })
            .collect()
    }

    fn is_unchanged(&self, instance: &Instance, before: &UnitState) -> bool {
        let after = self.after.get(instance);
        // systemd may unload an inactive oneshot unit; the journal shows whether it ran again
        after.is_some_and(|after| self.unit.oneshot || after == before)
    }

    /// Whether the unit left a disconnected machine because another machine runs it now.
    fn was_rescheduled(&self, instance: &Instance) -> bool {
        let (_, machine) = instance;
        self.unit.placement == Placement::AnyMachine
            && self.impact.was_disconnected(machine)
            && !self.after.contains_key(instance)
            && self.instances(self.after).next().is_some()
    }

    /// Instances on new machines although the fault affected no machine that ran the unit.
    fn unexpected_instances(&self) -> Vec<String> {
        let may_move = self.instances(self.before).any(|((_, machine), _)| {
            self.impact.was_down(machine) || self.impact.was_disconnected(machine)
        });
        self.instances(self.after)
            .filter(|(instance, _)| !may_move && !self.before.contains_key(*instance))
            .map(|((unit, machine), _)| format!("{unit} moved to {machine} without a cause"))
            .collect()
    }

    /// Starts in the journals that the two states do not explain, such as a restart in between.
    fn unexpected_starts(&self, starts: &StartCounts) -> Vec<String> {
        starts
            .iter()
            .filter(|((unit, _), _)| *unit == self.unit.name)
            .filter(|(instance, count)| **count != self.expected_starts(instance))
            .map(|(instance, count)| {
                let (unit, machine) = instance;
                let expected = self.expected_starts(instance);
                format!("{unit} was started {count} times on {machine}, {expected} expected")
            })
            .collect()
    }

    fn expected_starts(&self, instance: &Instance) -> usize {
        let (_, machine) = instance;
        match (self.before.get(instance), self.after.get(instance)) {
            (_, None) => 0,
            (None, Some(_)) => 1,
            (Some(_), Some(_)) if self.unit.oneshot => usize::from(self.impact.was_down(machine)),
            (Some(before), Some(after)) => usize::from(before.invocation_id != after.invocation_id),
        }
    }

    fn instances<'b>(
        &self,
        states: &'b UnitStates,
    ) -> impl Iterator<Item = (&'b Instance, &'b UnitState)> + use<'b, '_> {
        let name = self.unit.name.as_str();
        states.iter().filter(move |((unit, _), _)| *unit == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload() -> Vec<Unit> {
        vec![Unit {
            name: "a.service".to_owned(),
            placement: Placement::AnyMachine,
            oneshot: false,
        }]
    }

    fn running_on(machine: &str, invocation_id: &str) -> UnitStates {
        let state = UnitState {
            active_state: "active".to_owned(),
            sub_state: "running".to_owned(),
            result: "success".to_owned(),
            main_pid: "7".to_owned(),
            invocation_id: invocation_id.to_owned(),
            started: "1".to_owned(),
        };
        UnitStates::from([(instance(machine), state)])
    }

    fn instance(machine: &str) -> Instance {
        ("a.service".to_owned(), machine.to_owned())
    }

    fn check(
        impact: &Impact,
        before: &UnitStates,
        after: &UnitStates,
        starts: &[(&str, usize)],
    ) -> Vec<String> {
        let start_counts = starts
            .iter()
            .map(|(machine, count)| (instance(machine), *count))
            .collect();
        violations(&workload(), impact, before, after, &start_counts)
    }

    #[test]
    fn a_unit_on_an_unaffected_machine_is_not_disturbed() {
        let before = running_on("m1", "x");
        assert!(check(&Impact::None, &before, &before, &[]).is_empty());
        let restarted = check(&Impact::None, &before, &running_on("m1", "y"), &[("m1", 1)]);
        assert!(
            restarted[0].starts_with("a.service on m1 was disturbed"),
            "{restarted:?}"
        );
        let moved = check(&Impact::None, &before, &running_on("m2", "y"), &[("m2", 1)]);
        assert_eq!(moved.len(), 2, "{moved:?}");
    }

    #[test]
    fn a_unit_of_an_affected_machine_moves_and_starts_once() {
        let (before, after) = (running_on("m1", "x"), running_on("m2", "y"));
        let disconnected = Impact::Disconnected("m1".to_owned());
        let down = Impact::Down("m1".to_owned());
        for impact in [&disconnected, &down] {
            assert!(check(impact, &before, &after, &[("m2", 1)]).is_empty());
            assert_eq!(check(impact, &before, &after, &[("m2", 2)]).len(), 1);
            assert_eq!(
                check(impact, &before, &after, &[("m2", 1), ("m1", 1)]).len(),
                1
            );
        }
        let restarted = running_on("m1", "y");
        assert!(check(&down, &before, &restarted, &[("m1", 1)]).is_empty());
        assert_eq!(
            check(&disconnected, &before, &restarted, &[("m1", 1)]).len(),
            1
        );
    }
}
