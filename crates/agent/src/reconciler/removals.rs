//! Removes units by order of the leader, and keeps those that the records have lost.
//!
//! The order to remove a unit stays in the schedule until this machine has carried it out and
//! confirmed it. A unit without an assignment and without such an order is an *orphan*: the records
//! have lost it, and it keeps running.

use std::collections::{BTreeMap, BTreeSet};

use registry::ScheduleWatch;
use unitfile::UnitName;

use crate::event_queue::Cause;
use crate::failure::with_causes;
use crate::lifecycle::Phase;
use crate::publisher::Publisher;
use crate::unit::{ManagedUnit, ManagedUnits};
use crate::unit_files::UnitFiles;

/// Cancels requested stops of units that were not stopped and must run after all. Otherwise
/// they would be stopped if the schedule were lost.
pub(super) fn cancel_obsolete_stops(
    units: &mut ManagedUnits,
    schedule: &ScheduleWatch,
    files: &UnitFiles,
) {
    for (name, unit) in units {
        let Some(assignment) = schedule.assignments.get(name) else {
            continue;
        };
        if unit.cancel_obsolete_stop(assignment)
            && let Err(error) = files.mark_launched(name)
        {
            tracing::warn!(unit = %name, error = %with_causes(&error), "cannot write launch mark");
        }
    }
}

/// Logs each orphan once.
pub(super) fn log_orphans(
    units: &ManagedUnits,
    schedule: &ScheduleWatch,
    logged: &mut BTreeSet<UnitName>,
) {
    let is_orphan = |name: &UnitName, unit: &ManagedUnit| {
        unit.file.is_some()
            && !unit.is_busy()
            && !matches!(unit.phase, Phase::Stopping { .. })
            && !schedule.assignments.contains_key(name)
            && !schedule.removals.contains_key(name)
    };
    let orphans: BTreeSet<UnitName> = units
        .iter()
        .filter(|(name, unit)| is_orphan(name, unit))
        .map(|(name, _)| name.clone())
        .collect();
    for unit in orphans.difference(logged) {
        tracing::warn!(%unit, "unit is missing in the schedule; it keeps running");
    }
    *logged = orphans;
}

/// Forgets units that have no file and are not assigned.
pub(super) fn forget_removed_units(
    units: &mut ManagedUnits,
    schedule: &ScheduleWatch,
    publisher: &Publisher,
) {
    let assigned = &schedule.assignments;
    units.retain(|name, unit| {
        let is_needed =
            unit.operation.in_progress || unit.file.is_some() || assigned.contains_key(name);
        if !is_needed {
            publisher.set_state(name, None, Cause::InState);
        }
        is_needed
    });
}

/// Returns the orders to remove a unit that were carried out.
pub(super) fn completed(units: &ManagedUnits, schedule: &ScheduleWatch) -> BTreeMap<UnitName, i64> {
    let orders = schedule.removals.iter();
    orders
        .filter(|(name, _)| !units.contains_key(*name))
        .map(|(name, order)| (name.clone(), *order))
        .collect()
}
