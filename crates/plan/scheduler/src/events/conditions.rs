//! Events about conditions that no change of a plan reports: pending units and completed drains.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::event::{Event, EventKind, MAX_UNSUMMARIZED};
use model::{Cluster, MachineId, UnitState};
use unitfile::UnitName;

use crate::Plan;

/// Derives an event when a unit becomes pending or the drain of a machine completes.
///
/// A new leader does not repeat the events of the previous one: it reads from the recorded events
/// which units were already reported as pending, and skips drains that were complete when it began.
#[derive(Debug, Default)]
pub struct ConditionEvents {
    last_reported: LastReported,
    previous: Option<Conditions>,
}

/// The conditions at the last update.
#[derive(Debug)]
struct Conditions {
    /// Pending units, ordered by name.
    pending: Arc<Vec<UnitName>>,
    drained: BTreeSet<MachineId>,
}

/// Whether the last event of each unit reported it as pending. Found by reading the recorded events
/// backwards.
#[derive(Debug, Default)]
pub struct LastReported {
    /// Units of which no event has been found yet.
    unknown: BTreeSet<UnitName>,
    pending: BTreeSet<UnitName>,
}

impl LastReported {
    /// Starts the search for the last events of these units.
    pub fn new(units: &[UnitName]) -> Self {
        LastReported {
            unknown: units.iter().cloned().collect(),
            pending: BTreeSet::new(),
        }
    }

    /// Whether the last event of every unit was found.
    pub fn is_complete(&self) -> bool {
        self.unknown.is_empty()
    }

    /// Takes an event that is older than all events before it.
    pub fn observe_earlier(&mut self, event: &Event) {
        let Some(unit) = &event.unit else {
            return;
        };
        // With a machine, the event is from its agent: the unit is assigned, and its start waits.
        let is_pending = event.kind == EventKind::Pending && event.machine.is_none();
        if self.unknown.remove(unit) && is_pending {
            self.pending.insert(unit.clone());
        }
    }
}

impl ConditionEvents {
    /// Begins with the events that previous leaders have recorded.
    pub fn new(last_reported: LastReported) -> Self {
        ConditionEvents {
            last_reported,
            previous: None,
        }
    }

    /// Returns the events about conditions that are new since the last update.
    ///
    /// `cluster` is the snapshot after `plan` was committed. `pending_reason` explains why a unit
    /// is pending. It is not called if very many units have become pending at once.
    pub fn update(
        &mut self,
        cluster: &Cluster,
        plan: &Plan,
        pending_reason: impl Fn(&UnitName) -> String,
    ) -> Vec<Event> {
        let previous = self.previous.take().unwrap_or_else(|| {
            let reported = std::mem::take(&mut self.last_reported).pending;
            Conditions {
                pending: Arc::new(reported.into_iter().collect()),
                drained: drained_machines(cluster, &BTreeSet::new()),
            }
        });
        let drained = drained_machines(cluster, &previous.drained);

        let newly_pending = added_units(&previous.pending, &plan.pending);
        let explain_each = newly_pending.len() <= MAX_UNSUMMARIZED;
        let mut events = Vec::new();
        for unit in newly_pending {
            let reason = if explain_each {
                pending_reason(unit)
            } else {
                "no machine fits".to_owned()
            };
            let event = Event::new(EventKind::Pending).for_unit(unit);
            events.push(event.with_reason(reason));
        }
        for machine in drained.difference(&previous.drained) {
            let event = Event::new(EventKind::Drained).on_machine(machine);
            events.push(event.with_reason("only global units remain"));
        }
        self.previous = Some(Conditions {
            pending: Arc::clone(&plan.pending),
            drained,
        });
        events
    }
}

/// The units that are in `current` but not in `previous`. Both are ordered by name.
fn added_units<'a>(
    previous: &Arc<Vec<UnitName>>,
    current: &'a Arc<Vec<UnitName>>,
) -> Vec<&'a UnitName> {
    if Arc::ptr_eq(previous, current) {
        return Vec::new();
    }
    // Compare the lists in one pass, because there may be a million pending units.
    let mut previous_units = previous.iter().peekable();
    let is_new = |unit: &&UnitName| {
        while previous_units.next_if(|other| other < unit).is_some() {}
        previous_units.peek() != Some(unit)
    };
    current.iter().filter(is_new).collect()
}

/// The machines whose drain is complete: no unit is assigned to them or running on them, except for
/// global ones.
///
/// A machine in `previously_drained` stays drained until a unit is assigned to it again.
fn drained_machines(
    cluster: &Cluster,
    previously_drained: &BTreeSet<MachineId>,
) -> BTreeSet<MachineId> {
    let draining = cluster
        .cordons
        .iter()
        .filter(|(_, cordon)| cordon.drain.is_some())
        .map(|(machine, _)| machine);
    draining
        .filter(|machine| !has_assigned_units(cluster, machine))
        .filter(|machine| {
            previously_drained.contains(*machine) || !has_running_units(cluster, machine)
        })
        .cloned()
        .collect()
}

/// Whether a unit that is not global is assigned to the machine.
fn has_assigned_units(cluster: &Cluster, machine: &MachineId) -> bool {
    let assignments = cluster.schedule.get(machine);
    assignments.is_some_and(|units| units.keys().any(|unit| !is_global(cluster, unit)))
}

/// Whether a unit that is not global is running, starting or stopping on the machine.
fn has_running_units(cluster: &Cluster, machine: &MachineId) -> bool {
    cluster.unit_states.iter().any(|(unit, states)| {
        states.get(machine).is_some_and(UnitState::occupies_machine) && !is_global(cluster, unit)
    })
}

/// Whether the unit is global. A unit without a record counts as not global.
fn is_global(cluster: &Cluster, unit: &UnitName) -> bool {
    let has_target = cluster.targets.contains_key(unit);
    let record = cluster.units.get(unit);
    record.is_some_and(|record| record.is_global(has_target))
}
