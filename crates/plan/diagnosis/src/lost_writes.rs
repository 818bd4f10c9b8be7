//! Whether a failover may have lost writes, and where these are.

use api_types::v2::{Problem, ProblemKind};
use model::volume::{OldKind, VolumeName};
use model::{Cluster, MachineId};

use crate::{listed, machine};

pub(crate) fn problems(cluster: &Cluster) -> Vec<Problem> {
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
