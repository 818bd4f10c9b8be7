//! Follows the units that systemd stops together with another one, and starts them again with it.
//!
//! For example, web has `Requires=db.service`. When fleetd stops db for an update, systemd stops
//! web too, but the next start of db does not bring web back. fleetd therefore starts web itself.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{ActiveState, Kind};
use unitfile::UnitName;

use crate::intent::Basis;
use crate::need::{Need, need, triggered_units};
use crate::running_jobs::with_stop_dependencies;
use crate::state::State;
use crate::unit::attempt::Operation;
use crate::unit::{Unit, Units};

/// Notes which services go down because fleetd stops one of their dependencies. systemd calls such a
/// service failed if it was still starting, or if it answers SIGTERM with an error, as Java does.
pub(crate) fn note_stops(units: &mut Units) {
    let is_involved = |unit: &Unit| unit.phase.is_stopping() || unit.launch.stops_with.is_some();
    if !units.values().any(is_involved) {
        return;
    }
    let causes = Vec::from_iter(units.keys().map(|name| cause_of_stop(units, name).cloned()));
    for (unit, cause) in units.values_mut().zip(causes) {
        unit.launch.stops_with = cause;
    }
}

/// Returns the direct dependency with which a service is going down.
pub(crate) fn cause_of_stop<'a>(units: &'a Units, name: &UnitName) -> Option<&'a UnitName> {
    let unit = units.get(name)?;
    let spec = unit.spec()?;
    // a job gets no cause, because an interrupted run must count as failed
    if !unit.may_be_up() || unit.phase.is_stopping() || spec.kind == (Kind::Job { remains: false })
    {
        return None;
    }
    let passes_stop_on = |dependency: &&UnitName| {
        let mut chain = with_stop_dependencies(units, dependency).into_iter();
        chain.any(|other| units[other].phase.is_stopping())
    };
    // without `After=`, the service may still be stopping when its dependency is down
    let is_deactivating = unit.seen.state() == Some(ActiveState::Deactivating);
    let earlier = unit.launch.stops_with.as_ref().filter(|_| is_deactivating);
    earlier.or_else(|| spec.requirements.stops_with.iter().find(passes_stop_on))
}

/// Makes a start due for units that were stopped together with another one that is back. systemd
/// starts them only if it restarts the other unit itself.
///
/// A unit whose `Address=` was not up in time waits for nothing: its own start brings that back.
pub(crate) fn start_again(state: &mut State, now: Duration) {
    let triggered = triggered_units(&state.units);
    let mut awaited = BTreeSet::new();
    let mut due = Vec::new();
    for (name, unit) in &state.units {
        let dependency = unit.awaited_dependency();
        awaited.extend(dependency);
        let may_start = unit.goal.intent.is_run()
            && unit.is_settled()
            && unit.launch.next_try().is_none_or(|time| time <= now);
        let is_back = |dependency| is_back(state, &triggered, dependency, unit, now);
        if may_start && (unit.is_down_for_address() || dependency.is_some_and(is_back)) {
            due.push(name.clone());
        }
    }
    state.dependencies.retain(|name, _| awaited.contains(name));
    for name in due {
        if let Some(unit) = state.units.get_mut(&name) {
            unit.start_again(now);
            state.changed.insert(name);
        }
    }
}

/// Whether the dependency `name` has been started again, or is about to be. Its next step decides
/// first, and then its status in systemd. A dependency outside of the cluster has only the status.
fn is_back(
    state: &State,
    triggered: &BTreeSet<&UnitName>,
    name: &UnitName,
    dependent: &Unit,
    now: Duration,
) -> bool {
    let unit = state.units.get(name);
    if let Some(unit) = unit
        && let Some(step) = need(unit, triggered.contains(name))
    {
        let is_due = unit.attempt.operation.is_none()
            && unit.attempt.next_at().is_some_and(|time| time <= now)
            && state.basis == Basis::Confirmed;
        match step {
            // Start together with the dependency, as `systemctl restart` does. systemd orders the
            // starts, and the dependent gets its start even if the dependency fails soon after.
            Need::Change(change) if change.start && is_due => return true,
            // do not start yet: the stop, or its next attempt, would stop the dependent again
            Need::Stop(_) | Need::Prepare(_) if unit.phase.is_stopping() || unit.wait.is_none() => {
                return false;
            }
            _ => {}
        }
    }
    // a start of the dependent would cancel a stop that an administrator has queued
    let status = state
        .dependencies
        .get(name)
        .filter(|status| !status.starting && !status.stopping);
    match status.map(model::Status::active_state) {
        Some(ActiveState::Active) => {
            unit.is_none_or(|unit| unit.attempt.operation != Some(Operation::Stop))
        }
        Some(ActiveState::Inactive) => unit.is_some_and(Unit::has_finished),
        // a unit that is only part of another one (`PartOf=`) does not need it
        Some(ActiveState::Failed) => {
            // `spec.starts` has the units that systemd starts with the dependent. It does not cover
            // `Requisite=`, so take a failed start (`launch.problem`) as a sign of that option.
            let needs_it = dependent.launch.problem.is_some()
                || dependent
                    .spec()
                    .is_some_and(|spec| spec.starts.contains(name));
            unit.is_some_and(Unit::has_failed) && !needs_it
        }
        _ => false,
    }
}
