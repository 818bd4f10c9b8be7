//! Invariant: a unit keeps running, without a restart, while the record that assigned it is
//! unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fake_systemd::Invocation;
use model::MachineId;
use unitfile::{Hash, UnitName};

use crate::machine::SimMachine;
use crate::observer::{Observer, Record};
use crate::units;

/// How long a machine must have been without faults, so that its agent certainly knows its
/// schedule. This is longer than any pause before it reconnects to the store.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_secs(20);

/// The invocations that must keep running.
#[derive(Debug, Default)]
pub(crate) struct UndisturbedUnits(BTreeMap<(MachineId, UnitName), ExpectedInvocation>);

#[derive(Debug)]
struct ExpectedInvocation {
    invocation: Invocation,
    /// The schedule record that assigns the unit to the machine.
    assignment: Record,
    /// The record of the unit, if its value is the same as that of the assignment.
    unit: Option<Record>,
}

impl ExpectedInvocation {
    /// Whether the reason to run is unchanged.
    ///
    /// For a global unit the record of the unit is enough: its machine may be lost for a while, and
    /// without a schedule.
    fn is_still_expected(&self, unit: &UnitName, machine: &MachineId, observer: &Observer) -> bool {
        let is_unit_unchanged = self.unit.is_some() && observer.unit(unit) == self.unit;
        (is_unit_unchanged && units::is_global(unit.as_str()))
            || observer.assignment(unit, machine).as_ref() == Some(&self.assignment)
    }
}

impl UndisturbedUnits {
    /// Finds an invocation that has ended without a reason. Then adds the invocations on
    /// `quiet_machines` that have been running as their records say for [`QUIET_PERIOD`].
    pub(crate) fn check(
        &mut self,
        machines: &BTreeMap<MachineId, SimMachine>,
        observer: &Observer,
        quiet_machines: &BTreeSet<MachineId>,
    ) -> Option<String> {
        self.0.retain(|(machine, unit), expected| {
            expected.is_still_expected(unit, machine, observer)
        });
        let violation = self.find_ended_invocation(machines);
        for machine in quiet_machines.iter().filter_map(|id| machines.get(id)) {
            self.add_invocations(machine, observer);
        }
        violation
    }

    fn find_ended_invocation(&self, machines: &BTreeMap<MachineId, SimMachine>) -> Option<String> {
        let running_units: BTreeMap<&MachineId, BTreeMap<UnitName, Invocation>> = machines
            .iter()
            .map(|(id, machine)| (id, machine.running()))
            .collect();
        self.0.iter().find_map(|((machine, unit), expected)| {
            let running = running_units.get(machine).and_then(|units| units.get(unit));
            (running != Some(&expected.invocation)).then(|| {
                format!(
                    "invocation {} of {unit} on {machine} has ended, although the unit's record is unchanged since revision {}; now running: {running:?}",
                    expected.invocation.id, expected.assignment.revision
                )
            })
        })
    }

    fn add_invocations(&mut self, machine: &SimMachine, observer: &Observer) {
        for (unit, invocation) in machine.running() {
            let key = (machine.id.clone(), unit);
            if self.0.contains_key(&key) {
                continue;
            }
            let unit = &key.1;
            let Some(assignment) = observer
                .assignment(unit, &machine.id)
                .filter(|assignment| runs_as_assigned(machine, unit, assignment))
            else {
                continue;
            };
            let expected = ExpectedInvocation {
                invocation,
                unit: observer
                    .unit(unit)
                    .filter(|record| record.value == assignment.value),
                assignment,
            };
            self.0.insert(key, expected);
        }
    }

    /// Forgets the invocations of a machine that loses its power or hands its units over.
    pub(crate) fn forget_machine(&mut self, machine: &MachineId) {
        self.0.retain(|(id, _), _| id != machine);
    }

    /// Forgets the invocations of a unit that crashes.
    pub(crate) fn forget_unit(&mut self, unit: &UnitName) {
        self.0.retain(|(_, name), _| name != unit);
    }

    /// The number of invocations that must keep running.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

fn runs_as_assigned(machine: &SimMachine, unit: &UnitName, assignment: &Record) -> bool {
    if assignment.written_at.elapsed() <= QUIET_PERIOD || units::may_stop_anytime(unit.as_str()) {
        return false;
    }
    // fleetd writes unit files in the form that the hash is computed from
    let text = machine.systemd().running_text(unit).unwrap_or_default();
    let hash = Hash::of(&text);
    let launched = format!("{{\"hash\":\"{hash}\",\"desired\":\"launched\"");
    assignment.value.starts_with(&launched)
}
