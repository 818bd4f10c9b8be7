//! Finds out how the runs of units ended, and starts units again that were stopped together with
//! another one.

use std::collections::{BTreeMap, BTreeSet};

use fleet::{ActiveState, Assignment, Ending};
use systemd::{Status, Systemd};
use unitfile::UnitName;

use crate::failure::with_causes;
use crate::unit::{ManagedUnit, ManagedUnits};
use crate::unit_files::UnitFiles;

/// Asks systemd how the runs ended of units that are down according to their new status.
pub(super) async fn read_endings(
    units: &mut ManagedUnits,
    systemd: &impl Systemd,
    files: &UnitFiles,
    status: &BTreeMap<UnitName, Status>,
) {
    let has_ended = |(name, status): &(&UnitName, &Status)| {
        let unit = units.get(*name);
        unit.is_some_and(|unit| unit.has_unknown_ending(status))
    };
    let ended = status.iter().filter(has_ended);
    let names: Vec<UnitName> = ended.map(|(name, _)| name.clone()).collect();
    if names.is_empty() {
        return;
    }
    let endings = systemd.endings(&names).await.unwrap_or_else(|error| {
        tracing::debug!(error = %with_causes(&error), "cannot read how units ended");
        BTreeMap::new()
    });
    for (name, ending) in endings {
        record_ending(units, files, &name, ending);
    }
}

fn record_ending(units: &mut ManagedUnits, files: &UnitFiles, name: &UnitName, ending: Ending) {
    let Some(unit) = units.get_mut(name) else {
        return;
    };
    // systemd may have forgotten it when the next agent asks
    if let Err(error) = files.mark_ended(name, &ending) {
        tracing::warn!(unit = %name, error = %with_causes(&error), "cannot write launch mark");
    }
    unit.ended(ending);
}

/// Prepares the start of units that were stopped together with one in `starts`, so that systemd
/// starts them as in `systemctl restart`: in their order, and also if that unit fails soon
/// afterwards. Returns whether there are any.
pub(super) fn start_dependents_with(
    units: &mut ManagedUnits,
    starts: &BTreeMap<UnitName, Assignment>,
) -> bool {
    let mut any_due = false;
    for unit in units.values_mut() {
        let dependency = unit.awaited_dependency();
        if dependency.is_some_and(|dependency| starts.contains_key(dependency)) {
            unit.start_again();
            any_due = true;
        }
    }
    any_due
}

/// Returns the units for whose return others wait.
pub(super) fn awaited_dependencies(units: &ManagedUnits) -> Vec<UnitName> {
    let awaited = units.values().filter_map(ManagedUnit::awaited_dependency);
    Vec::from_iter(awaited.cloned().collect::<BTreeSet<_>>())
}

/// Prepares the start of units that were stopped together with another one, as soon as that is
/// back. systemd does so only if it restarts the other unit itself. `status` is that of the
/// awaited dependencies. Returns whether any unit starts.
pub(super) fn restart_dependents(
    units: &mut ManagedUnits,
    files: &UnitFiles,
    mut status: BTreeMap<UnitName, Status>,
) -> bool {
    status.retain(|_, status| !status.starting);
    let is_due = |(name, unit): (&UnitName, &ManagedUnit)| {
        let dependency = unit.awaited_dependency()?;
        let status = status.get(dependency)?;
        is_back(units, files, dependency, status, name).then(|| (name.clone(), dependency.clone()))
    };
    let due: Vec<(UnitName, UnitName)> = units.iter().filter_map(is_due).collect();
    for (name, dependency) in &due {
        tracing::info!(unit = %name, %dependency, "starting unit again with its dependency");
        if let Some(unit) = units.get_mut(name) {
            unit.start_again();
        }
    }
    !due.is_empty()
}

/// Whether a dependency has been started again, so that `dependent` can start, too.
fn is_back(
    units: &ManagedUnits,
    files: &UnitFiles,
    dependency: &UnitName,
    status: &Status,
    dependent: &UnitName,
) -> bool {
    let unit = units.get(dependency);
    match status.active_state() {
        // after a failed stop, the next attempt would stop the dependent again
        ActiveState::Active => !unit.is_some_and(ManagedUnit::is_being_stopped),
        ActiveState::Inactive => unit.is_some_and(ManagedUnit::has_finished),
        // a unit that is only part of another one (`PartOf=`) does not need it
        ActiveState::Failed => {
            unit.is_some_and(ManagedUnit::has_failed)
                && !files.dependencies(dependent).contains(dependency)
        }
        _ => false,
    }
}
