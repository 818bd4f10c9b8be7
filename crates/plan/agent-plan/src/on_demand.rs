//! Fenced units that systemd starts on demand: for a timer, a socket, a path or a dependency.
//!
//! Such a start cannot wait for fleetd, so the unit has its claim while it is down. Its starters
//! wait for that claim. A loaded unit that nothing starts gets none: it was stopped, and
//! `systemctl start` must not undo that.

use std::collections::BTreeSet;

use model::fence::max_stop_time;
use model::graph::reachable;
use unitfile::UnitName;

use crate::intent::Intent;
use crate::unit::{Unit, Units};
use crate::version::Version;

/// Returns the loaded fenced units that systemd may start because of a unit that is to run.
pub(crate) fn on_demand(units: &Units) -> BTreeSet<&UnitName> {
    if !units.values().any(is_loaded_and_fenced) {
        return BTreeSet::new();
    }
    let specs = units
        .iter()
        .filter_map(|(name, unit)| Some((name, &unit.starting_version()?.spec)));
    let installed = Vec::from_iter(specs.filter(|(_, spec)| !spec.wanted_by.is_empty()));
    let started_by = |name: &UnitName| {
        let own = units.get(name).and_then(Unit::starting_version).into_iter();
        let named = own.flat_map(|version| {
            let spec = &version.spec;
            let dependencies = spec.starts.iter().chain(&spec.starts_afterwards);
            dependencies.chain(spec.kind.activated_unit())
        });
        let wanted = installed
            .iter()
            .filter(|(_, spec)| spec.wanted_by.contains(name));
        Vec::from_iter(named.chain(wanted.map(|(other, _)| *other)))
    };
    let running = units.iter().filter(|(_, unit)| unit.goal.intent.is_run());
    let mut found = reachable(running.map(|(name, _)| name), started_by);
    found.retain(|name| units.get(*name).is_some_and(is_loaded_and_fenced));
    found
}

pub(crate) fn is_loaded_and_fenced(unit: &Unit) -> bool {
    let version = unit.file.version().or(unit.next_version.as_ref());
    matches!(unit.goal.intent, Intent::Load(_))
        && version.is_some_and(|version| version.spec.requirements.fence)
}

/// Whether the claim of a loaded unit also covers its next version. Other machines wait only for
/// the stop time that the claim names.
pub(crate) fn keeps_claim_in_update(unit: &Unit) -> bool {
    let stop_time = |version: &Version| {
        let time = max_stop_time(&version.spec.names.record, &version.file).ok();
        time.filter(|_| version.spec.requirements.fence)
    };
    let present = unit.file.version().and_then(|version| stop_time(version));
    let next = unit
        .starting_version()
        .and_then(|version| stop_time(version));
    is_loaded_and_fenced(unit) && next.is_some() && next <= present
}
