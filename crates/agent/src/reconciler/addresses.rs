//! Finds out which addresses the units of this machine need (`Address=`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use fleet::address::address_of_service;
use registry::ScheduleWatch;
use unitfile::UnitName;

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

/// Returns the units that use the address services among `changed`.
///
/// A unit that `systemctl`, a timer or a socket starts does not change while its job waits for the
/// address. Only the service of the address does.
pub(super) fn users(changed: &BTreeSet<UnitName>, files: &UnitFiles) -> Vec<UnitName> {
    let changed: BTreeSet<IpAddr> = changed.iter().filter_map(address_of_service).collect();
    files
        .addresses()
        .iter()
        .filter(|(_, unit)| unit.addresses.iter().any(|it| changed.contains(&it.ip())))
        .map(|(name, _)| name.clone())
        .collect()
}
