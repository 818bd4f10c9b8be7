//! Finds the clients that a new password of their server has locked out.
//!
//! The cluster does not know what a credential means. But if a single service has restarted for a new
//! value, the units that start after it and read the same credential have lost it for a moment in any
//! case. At the pace of a rollout, they might fail for minutes.

use std::collections::BTreeSet;

use model::credentials::used_credentials;
use model::graph::reachable;
use model::requirements::SECTION;
use model::{Cluster, DesiredState, Kind, Unit, UnitSpec};
use unitfile::{Hash, UnitFile, UnitName};

/// Whether a unit needs the version `to` for a value that one of its servers has got already. A unit
/// with `UpdateParallelism=` has chosen its pace, and a job answers no requests.
pub(crate) fn is_locked_out(cluster: &Cluster, unit: &UnitName, from: Hash, to: Hash) -> bool {
    let needed = new_values(cluster, from, to);
    let file = cluster.files.get(&to).filter(|_| !needed.is_empty());
    let keeps_pace = |file: &UnitFile| {
        Kind::of(unit, file).is_job() || file.values(SECTION, "UpdateParallelism").next().is_some()
    };
    if file.is_none_or(|it| keeps_pace(&it.file)) {
        return false;
    }
    let earlier = reachable([unit], |name| {
        let file = cluster
            .units
            .get(name)
            .and_then(|it| cluster.files.get(&it.hash));
        let after = file
            .into_iter()
            .flat_map(|it| UnitSpec::new(name, &it.file).after);
        after.filter_map(|it| Some(&cluster.units.get(&it)?.name))
    });
    let others = earlier.into_iter().filter(|it| *it != unit);
    let mut servers = others
        .filter_map(|it| cluster.units.get(it))
        .filter(|it| is_single_service(it));
    servers.any(|server| {
        let previous = server.versions.as_ref().and_then(|it| it.earlier.first());
        previous.is_some_and(|it| !new_values(cluster, it.hash, server.hash).is_disjoint(&needed))
    })
}

fn is_single_service(unit: &Unit) -> bool {
    unit.desired == DesiredState::Launched
        && unit.name.instance().is_none()
        && unit.requirements.iter().any(|it| !it.is_job && !it.global)
}

/// The credentials that both versions of a unit read with different values, each with the new one.
fn new_values(cluster: &Cluster, from: Hash, to: Hash) -> BTreeSet<(String, Option<String>)> {
    let used = |hash| {
        cluster
            .files
            .get(&hash)
            .map_or(Vec::new(), |it| used_credentials(&it.file))
    };
    let (old, new) = (used(from), used(to).into_iter());
    let changed = new.filter(|new| {
        old.iter()
            .any(|old| old.name == new.name && old.version != new.version)
    });
    changed.map(|it| (it.name, it.version)).collect()
}
