//! Units run only while the machine has the valid directories of their managed volumes.
//!
//! The agent tells the crate `volumes` which units use volumes ([`VolumeUser`]). That crate fetches
//! or releases the data, and answers with the [`Access`] to each managed volume.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::UnitSpec;
use model::volume::{Access, VolumeName};
use unitfile::{UnitName, UnitType};

use crate::state::State;
use crate::unit::Unit;
use crate::version::Version;
use crate::wait::Wait;

/// A unit on this machine that has volumes, or that `MachineOf=` may tie to a unit with volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeUser {
    /// Its version. A unit is listed twice while its next version is not in place yet.
    pub version: Arc<Version>,
    /// Whether the schedule assigns this version to the machine.
    pub is_assigned: bool,
    /// Whether it may have processes.
    pub is_up: bool,
}

pub(crate) fn users(state: &State) -> Vec<VolumeUser> {
    let mut users = Vec::new();
    for (_, unit) in state.units.iter().filter(|(name, _)| !name.is_template()) {
        let intent = unit.goal.intent;
        let mut add = |version: &Arc<Version>, is_up: bool| {
            let requirements = &version.spec.requirements;
            if requirements.volumes.is_some() || !requirements.peers.is_empty() {
                users.push(VolumeUser {
                    version: Arc::clone(version),
                    is_assigned: intent.hash() == Some(version.hash),
                    is_up,
                });
            }
        };
        if let Some(present) = unit.file.version() {
            let is_up = unit.may_be_up() || unit.attempt.leads_to_start();
            add(present, is_up);
        }
        if let Some(next) = &unit.next_version
            && Some(next.hash) != unit.file.present_hash()
        {
            let is_up = false;
            add(next, is_up);
        }
    }
    users
}

/// Takes the present access to the volumes. If a volume is revoked, a unit that is up is stopped
/// like a fenced unit that has lost its claim. A unit that is down is marked, so that a failed
/// service gets another start on the new data. A path unit stops with the volumes of its service,
/// because it would go on watching the directories of the old data.
pub(crate) fn observe(state: &mut State, volumes: BTreeMap<VolumeName, Access>) {
    let is_revoked = |name: &VolumeName| matches!(volumes.get(name), Some(Access::Revoked(_)));
    let spec_of = |name: &UnitName| Some(&state.units.get(name)?.file.version()?.spec);
    let loses_volume = |name: &UnitName| {
        spec_of(name).is_some_and(|spec| spec.requirements.volume_names().iter().any(is_revoked))
    };
    let is_affected = |name: &&UnitName| {
        let started = spec_of(name).and_then(|spec| spec.kind.activated_unit());
        let is_path = name.unit_type() == UnitType::Path;
        loses_volume(name) || (is_path && started.is_some_and(loses_volume))
    };
    let names = state.units.keys();
    for name in Vec::from_iter(names.filter(is_affected).cloned()) {
        if let Some(unit) = state.units.get_mut(&name) {
            unit.origin.has_lost_claim |= unit.may_be_up();
            unit.goal.gets_other_data = !unit.may_be_up();
        }
    }
    state.volumes = volumes;
}

/// Why a unit must not start because of its volumes. A timer, socket or path unit waits with the unit
/// that it would start.
pub(crate) fn start_wait(state: &State, spec: &UnitSpec) -> Option<Wait> {
    let spec_of = |name| Some(&state.units.get(name)?.starting_version()?.spec);
    let spec = spec.kind.activated_unit().and_then(spec_of).unwrap_or(spec);
    // If only `db` has `VolumeMode=follow`, `db-dump` with the same volume must wait for the data
    // too. A unit whose file is still being read may turn out to be such a `db`.
    let is_managed = |name: &VolumeName| {
        let may_manage = |unit: &Unit| match unit.starting_version() {
            Some(version) => version.spec.requirements.manages(name),
            None => unit.goal.intent.hash().is_some() && unit.attempt.failure.is_none(),
        };
        !spec.requirements.global && state.units.values().any(may_manage)
    };
    wait_for_access(&state.volumes, spec, is_managed)
}

/// Whether a unit uses a managed volume. Its next copy cannot start before it has stopped.
pub(crate) fn has_managed_volume(state: &State, spec: &UnitSpec) -> bool {
    spec.requirements
        .volume_names()
        .iter()
        .any(|name| state.volumes.contains_key(name))
}

/// Why no process may run in the context of a unit because of its volumes.
pub fn volume_wait(access: &BTreeMap<VolumeName, Access>, spec: &UnitSpec) -> Option<Wait> {
    wait_for_access(access, spec, |_| false)
}

/// Returns the wait for the first volume that is not granted. A volume without an entry in `access`
/// is either not managed and needs no wait, or has not been examined yet.
fn wait_for_access(
    access: &BTreeMap<VolumeName, Access>,
    spec: &UnitSpec,
    is_managed_by_other: impl Fn(&VolumeName) -> bool,
) -> Option<Wait> {
    let is_managed = spec.requirements.managed_volumes().is_some();
    let mut names = spec.requirements.volume_names().iter();
    names.find_map(|name| {
        let reason = match access.get(name) {
            Some(Access::Granted) => return None,
            Some(Access::Waiting(reason) | Access::Revoked(reason)) => reason.as_str(),
            None if is_managed || is_managed_by_other(name) => "looking for its data",
            None => return None,
        };
        Some(Wait::Volume(name.clone(), reason.to_owned()))
    })
}
