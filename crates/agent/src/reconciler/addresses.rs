//! Finds out which addresses the units of this machine need (`Address=`).

use registry::ScheduleWatch;

use crate::addresses::{NeededAddress, NeededAddresses};
use crate::lifecycle::Phase;
use crate::unit::ManagedUnits;
use crate::unit_files::UnitFiles;

/// A unit needs its addresses from before its start until it is down. One that has started on
/// another machine (`MoveOrder=start-first`) gives them up before it stops.
pub(super) fn needed(
    units: &ManagedUnits,
    schedule: &ScheduleWatch,
    files: &UnitFiles,
) -> NeededAddresses {
    let mut needed = NeededAddresses::new();
    for (name, unit_addresses) in &*files.addresses() {
        let Some(unit) = units.get(name) else {
            continue;
        };
        let is_handed_over =
            unit_addresses.start_first && matches!(unit.phase, Phase::Stopping { .. });
        if !(unit.is_up() || unit.phase == Phase::Starting) || is_handed_over {
            continue;
        }
        for address in &unit_addresses.addresses {
            needed.entry(address.ip()).or_insert_with(|| NeededAddress {
                address: address.clone(),
                unit: name.clone(),
                assignment: schedule.assignments.get(name).cloned(),
                start_first: unit_addresses.start_first,
                is_before_handover: unit_addresses.start_first && unit.phase == Phase::Starting,
            });
        }
    }
    needed
}
