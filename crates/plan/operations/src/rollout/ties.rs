//! Finds the services whose rollouts are *tied*: they succeed or roll back together, because their
//! units depend on each other or share a machine by `MachineOf=`.

use std::collections::{BTreeMap, BTreeSet};

use model::graph::Graph;
use model::rollout::TargetId;
use model::{Cluster, MachineId, Rollout};
use unitfile::UnitName;

/// What targets of tied services have in common, so that they are changed at the same time: `web@2` and
/// `web-log@2`, or two global units on the same machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    instance: Option<String>,
    machine: Option<MachineId>,
}

impl Slot {
    pub(super) fn of(id: &TargetId) -> Slot {
        Slot {
            instance: id.unit.instance().map(str::to_owned),
            machine: id.machine.clone(),
        }
    }
}

/// The services with an unfinished rollout, in groups of those that are tied, directly or through
/// others. Each service comes after those that its units name, as far as possible.
pub(super) fn tied_services(cluster: &Cluster) -> Vec<Vec<&UnitName>> {
    let rollouts = cluster.rollouts.iter();
    let active = Vec::from_iter(rollouts.filter(|(_, rollout)| rollout.is_active_update()));
    let services = Vec::from_iter(active.iter().map(|(service, _)| *service));
    // usually there is only one rollout, and nothing to group
    if services.len() < 2 {
        return vec![services];
    }
    // A service's node in the graph is its index in `services`. Both the old and the new versions
    // of its units can tie it to other services.
    let mut versions = Vec::new();
    for (node, (_, rollout)) in active.into_iter().enumerate() {
        let targets = rollout.targets.iter();
        let hashes =
            targets.flat_map(|(id, target)| [(&id.unit, target.from), (&id.unit, target.to)]);
        for (unit, hash) in BTreeSet::from_iter(hashes) {
            versions.extend(
                cluster
                    .files
                    .get(&hash)
                    .map(|record| (node, unit, &*record.file)),
            );
        }
    }
    let graph = Graph::of_ties(services.len(), &versions, |unit| {
        let service = Rollout::service(&UnitName::parse(unit).ok()?);
        services.binary_search(&&service).ok()
    });
    // An island is a set of connected nodes, and becomes one group. `components` only gives the
    // order: if web requires db, db comes first.
    let island_of = graph.islands();
    let mut groups: BTreeMap<usize, Vec<&UnitName>> = BTreeMap::new();
    for node in graph.components().into_iter().flatten() {
        groups
            .entry(island_of[node])
            .or_default()
            .push(services[node]);
    }
    groups.into_values().collect()
}
