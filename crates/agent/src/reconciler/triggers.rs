//! Finds the services that a socket or path unit starts again as soon as they are down.

use std::collections::BTreeSet;

use fleet::{Assignment, DesiredState};
use registry::ScheduleWatch;
use unitfile::{UnitName, UnitType};

use crate::unit::ManagedUnits;
use crate::unit_files::UnitFiles;

/// Returns the units whose socket or path unit runs and is to stay as it is.
///
/// Jobs are left out, because they end by themselves. So are units with a claim, which must be down
/// before it changes.
pub(super) fn triggered_units(
    units: &ManagedUnits,
    schedule: &ScheduleWatch,
    files: &UnitFiles,
) -> BTreeSet<UnitName> {
    let triggers = units.iter().filter(|(name, unit)| {
        let stays =
            |it: &Assignment| Some(it.hash) == unit.file && it.desired == DesiredState::Launched;
        matches!(name.unit_type(), UnitType::Socket | UnitType::Path)
            && unit.is_up()
            && schedule.assignments.get(*name).is_some_and(stays)
    });
    triggers
        .filter_map(|(name, _)| files.activated_unit(name))
        .filter(|name| {
            let requirements = files.requirements(name);
            !files.is_job(name) && !requirements.fence && requirements.addresses.is_empty()
        })
        .collect()
}
