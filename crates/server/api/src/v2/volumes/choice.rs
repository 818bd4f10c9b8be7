//! Checks a request about volumes, and chooses the machine that carries it out.
//!
//! A volume is managed if it has `VolumeMode=follow` or `replicate`. Its holder is the machine with
//! the valid data. Old data is a directory that was set aside after a move or a replacement.

use api_types::v2::{VolumeAction, VolumeCandidate, VolumeCandidates, VolumeState};
use model::volume::{VolumeName, Volumes};
use model::{Cluster, MachineId, Requirements};
use unitfile::UnitName;
use volume_plan::{Location, choose_machine, find_states, machine_for_new_data};

use crate::clock;
use crate::error::ApiError;

pub(super) enum Choice {
    /// The machine carries the request out.
    Ask(MachineId),
    /// The machine is offline, so the volume only leaves the records.
    Forget(VolumeName, MachineId),
}

/// Chooses the machine for an action. `selected` is the machine that the request names, and `here`
/// is the machine that has received the request.
pub(super) fn choose(
    cluster: &Cluster,
    action: &VolumeAction,
    selected: Option<MachineId>,
    here: &MachineId,
) -> Result<Choice, ApiError> {
    let machine = match action {
        VolumeAction::Remove { volume, old } => return removal(cluster, volume, *old, selected),
        VolumeAction::Acknowledge { volume } => {
            let name = volume.parse().map_err(ApiError::bad_request)?;
            let unknown = || ApiError::not_found("no such volume; see \"fleetctl volume list\"");
            cluster.volumes.managed(&name).ok_or_else(unknown)?;
            here.clone()
        }
        // without a unit, the list comes from the records, which every machine can read
        VolumeAction::ListBackups { unit } if unit.is_empty() => here.clone(),
        // prefer the holder, which writes the record about backups
        VolumeAction::Verify { unit, .. } | VolumeAction::RemoveBackups { unit, .. } => {
            let holder = VolumeUser::find(cluster, unit)
                .ok()
                .and_then(|user| user.holder());
            let online = holder.filter(|id| cluster.machines.contains_key(*id));
            selected.unwrap_or_else(|| online.unwrap_or(here).clone())
        }
        // a unit that does not exist has no requirements by which to choose a machine
        VolumeAction::Restore { unit, .. } if !cluster.units.contains_key(unit.as_str()) => {
            selected.unwrap_or_else(|| here.clone())
        }
        VolumeAction::ListBackups { unit } | VolumeAction::Export { unit, .. } => {
            UnitName::parse(unit).map_err(ApiError::bad_request)?;
            selected.unwrap_or_else(|| here.clone())
        }
        VolumeAction::AdoptOld { unit, .. } => {
            VolumeUser::find(cluster, unit)?;
            selected.ok_or_else(|| ApiError::bad_request("machineID is missing"))?
        }
        VolumeAction::Backup { unit } => {
            let holder = VolumeUser::find(cluster, unit)?.holder().cloned();
            holder.ok_or_else(|| ApiError::conflict("it has not run yet, and has no data"))?
        }
        VolumeAction::Restore { unit, .. }
        | VolumeAction::Adopt {
            unit, empty: true, ..
        } => {
            let user = VolumeUser::find(cluster, unit)?;
            selected
                .or_else(|| machine_for_new_data(cluster, user.unit, user.requirements))
                .unwrap_or_else(|| here.clone())
        }
        VolumeAction::Adopt {
            unit, empty: false, ..
        } => {
            let none = || {
                ApiError::conflict(
                    "no machine that is online has data of it; restore a backup, or add --empty",
                )
            };
            selected
                .or(choose_machine(
                    cluster,
                    &VolumeUser::find(cluster, unit)?.volumes.names,
                ))
                .ok_or_else(none)?
        }
    };
    if !cluster.machines.contains_key(&machine) {
        return Err(ApiError::conflict(format!(
            "machine {} is offline",
            machine.short()
        )));
    }
    Ok(Choice::Ask(machine))
}

/// A unit with managed volumes.
struct VolumeUser<'a> {
    cluster: &'a Cluster,
    unit: &'a UnitName,
    requirements: &'a Requirements,
    volumes: &'a Volumes,
}

impl<'a> VolumeUser<'a> {
    fn find(cluster: &'a Cluster, unit: &str) -> Result<Self, ApiError> {
        let unit = cluster.units.get(unit).ok_or_else(ApiError::no_such_unit)?;
        if unit.name.is_template() {
            return Err(ApiError::conflict(
                "a template has no data; name an instance",
            ));
        }
        let unmanaged =
            || ApiError::conflict("it needs VolumeMode=follow or replicate in [X-Fleet]");
        let requirements = unit.requirements.as_deref().ok_or_else(unmanaged)?;
        let volumes = requirements.managed_volumes().ok_or_else(unmanaged)?;
        Ok(VolumeUser {
            cluster,
            unit: &unit.name,
            requirements,
            volumes,
        })
    }

    fn holder(&self) -> Option<&'a MachineId> {
        let mut records = self
            .volumes
            .names
            .iter()
            .filter_map(|name| self.cluster.volumes.managed(name));
        records.next().map(|record| &record.machine)
    }
}

/// Lists the directories, replicas and old data with which the volumes of a unit could continue.
pub(super) fn candidates(cluster: &Cluster, unit: &str) -> Result<VolumeCandidates, ApiError> {
    let names = &VolumeUser::find(cluster, unit)?.volumes.names;
    let preferred = &choose_machine(cluster, names);
    let candidates = names.iter().flat_map(|name| {
        let lineage = cluster
            .volumes
            .managed(name)
            .map(|record| record.lineage())
            .unwrap_or_default();
        // Old data is `previous` if the latest restore, adoption or failover has replaced it. The
        // origin tells this volume from one with the same name in another cluster.
        let replaced = lineage
            .replaced_generation()
            .map(|generation| (lineage.tip().origin, generation));
        find_states(cluster, name)
            .into_iter()
            .map(move |found| VolumeCandidate {
                preferred: preferred.as_ref() == Some(&found.machine),
                previous: matches!(found.location, Location::Old(_))
                    && found
                        .state
                        .is_some_and(|state| Some((state.origin, state.generation)) == replaced),
                volume: name.to_string(),
                machine_id: found.machine.to_string(),
                path: match found.location {
                    Location::Directory => Some(name.to_string()),
                    Location::Replica => None,
                    Location::Old(old) => Some(old.path),
                },
                time: found.written,
                damaged: found.is_damaged,
            })
    });
    Ok(VolumeCandidates {
        candidates: candidates.collect(),
    })
}

/// Decides how a volume, or only its old data, is removed from a machine. Refuses to remove data
/// that a unit uses.
fn removal(
    cluster: &Cluster,
    volume: &str,
    only_old: bool,
    machine: Option<MachineId>,
) -> Result<Choice, ApiError> {
    let name: VolumeName = volume.parse().map_err(ApiError::bad_request)?;
    let machine = machine.ok_or_else(|| ApiError::bad_request("machineID is missing"))?;
    let context = scheduler::PlanContext {
        now: clock::unix_time(),
        ..Default::default()
    };
    let mut all = diagnosis::volumes(
        cluster,
        &mut scheduler::Explainer::new(cluster, &context),
        context.now,
    );
    all.retain(|volume| volume.name == name.to_string() && volume.machine_id == machine.as_str());
    if all.is_empty() {
        return Err(ApiError::not_found("the machine has no such volume"));
    }
    let in_use = all
        .iter()
        .find(|volume| volume.state == VolumeState::InUse && !only_old);
    // a unit may name a directory inside it, or around it
    let overlaps =
        |other: &VolumeName| *other != name && (other.is_within(&name) || name.is_within(other));
    let mut assigned = cluster
        .schedule
        .get(&machine)
        .into_iter()
        .flat_map(|assignments| assignments.keys());
    let neighbor = assigned.find(|unit| {
        let requirements = cluster
            .units
            .get(*unit)
            .and_then(|unit| unit.requirements.as_ref());
        !only_old
            && requirements
                .is_some_and(|requirements| requirements.volume_names().iter().any(overlaps))
    });
    if let Some(units) = in_use
        .map(|volume| volume.units.join(", "))
        .or(neighbor.map(ToString::to_string))
    {
        return Err(ApiError::conflict(format!(
            "it is used by {units}; destroy that first"
        )));
    }
    let is_online = cluster.machines.contains_key(&machine);
    if is_online {
        Ok(Choice::Ask(machine))
    } else if only_old && all.iter().any(|volume| volume.path.is_empty()) {
        // Only old data has a `path`, so the machine also has a directory that must stay.
        // Forgetting the volume would drop that from the records too.
        Err(ApiError::conflict(format!(
            "machine {} is offline",
            machine.short()
        )))
    } else {
        Ok(Choice::Forget(name, machine))
    }
}
