//! Whether a unit runs without some of its writes, and where these are.

use api_types::v2::{Problem, ProblemKind, Severity};
use model::volume::{OldKind, VolumeMode, VolumeName};
use model::{Cluster, MachineId};

use crate::volumes::users_by_volume;
use crate::{listed, machine};

/// Reports the data that units without a managed volume have left on their earlier machines.
///
/// This is a risk and no fault: the directory may have only a cache, and the default `VolumeMode=`
/// asks for no protection.
pub(crate) fn left_behind(cluster: &Cluster) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, users) in users_by_volume(cluster) {
        let options = || users.iter().flat_map(|unit| &unit.requirements);
        let modes = options().filter_map(|options| Some(options.volumes.as_ref()?.mode));
        let is_local = VolumeMode::strongest(modes) == Some(VolumeMode::Local);
        if !is_local || cluster.volumes.managed(name).is_some() {
            continue;
        }
        let has_user = |id: &MachineId| {
            let mut assigned = cluster.schedule.get(id).into_iter();
            assigned.any(|all| users.iter().any(|unit| all.contains_key(&unit.name)))
        };
        for (id, inventory) in cluster.volumes.inventories.iter() {
            // an empty directory counts as absent, and so does one that a move has set aside
            let entry = inventory.volumes.get(name).filter(|entry| !entry.absent);
            let Some(unit) = entry.and_then(|entry| entry.unit.as_ref()) else {
                continue;
            };
            let is_user = users.iter().any(|user| user.name == *unit);
            if !is_user || !cluster.targets.contains_key(unit) || has_user(id) {
                continue;
            }
            let message = format!(
                "{unit} has left data in {name} on {}: it continues elsewhere without those \
                 writes; copy what you need, and run \"fleetctl volume remove --machine {} \
                 {name}\". VolumeMode=follow keeps the data with the unit, and VolumeMode=scratch \
                 ends this warning.",
                machine(id),
                id.short()
            );
            let problem = ProblemKind::Data.with(Severity::Risk, message);
            problems.push(problem.affecting([unit]));
        }
    }
    problems
}

/// Reports the failovers that may have lost writes, until an operator acknowledges them.
pub(crate) fn of_failovers(cluster: &Cluster) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, record) in cluster
        .volumes
        .all
        .iter()
        .filter(|(_, record)| !record.ended)
    {
        for holder in record.lost_writes.keys() {
            let message = format!(
                "The failover of {name} from {} may have lost the last writes: {}; when you have \
                 dealt with that, run \"fleetctl volume acknowledge {name}\".",
                machine(holder),
                whereabouts(cluster, name, holder)
            );
            let users = cluster.units.values().filter(|unit| {
                let mut options = unit.requirements.iter();
                options.any(|options| options.volume_names().contains(name))
            });
            let problem = ProblemKind::Data.fault(message);
            problems.push(problem.affecting(users.map(|unit| &unit.name)));
        }
    }
    problems
}

/// Says where `holder`, the machine that had the volume before a failover, keeps its old data. It
/// names all directories that were set aside there: matching one to a failover would mean comparing
/// the clocks of two machines.
fn whereabouts(cluster: &Cluster, name: &VolumeName, holder: &MachineId) -> String {
    let inventory = cluster.volumes.inventories.get(holder);
    let entry = inventory.and_then(|inventory| inventory.volumes.get(name));
    let old = entry.into_iter().flat_map(|entry| &entry.old);
    let paths = Vec::from_iter(
        old.filter(|old| old.kind == OldKind::Replaced)
            .map(|old| &old.path),
    );
    if !cluster.machines.contains_key(holder) {
        "that machine sets its data aside when it returns".to_owned()
    } else if paths.is_empty() {
        "that machine has no data set aside".to_owned()
    } else {
        format!("that machine has set its data aside in {}", listed(paths))
    }
}
