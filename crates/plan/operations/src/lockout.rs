//! Finds the clients that a new password of their server has locked out.
//!
//! The cluster does not know what a credential means, so a client names its server with `LogsInTo=`.

use std::collections::BTreeSet;

use model::credentials::used_credentials;
use model::requirements::UpdatePolicy;
use model::{Cluster, Unit};
use unitfile::{Hash, UnitName};

/// Whether a unit cannot log in to a server until it gets from the version `from` to `to`.
///
/// That is assumed if `to` brings a new value of a credential, and the server has changed already:
/// its latest version has brought the same value, or the deployment in progress has given it a new
/// value of any credential.
pub(crate) fn is_locked_out(cluster: &Cluster, unit: &UnitName, from: Hash, to: Hash) -> bool {
    let needed = new_values(cluster, from, to);
    let file = cluster.files.get(&to).filter(|_| !needed.is_empty());
    let servers = file
        .into_iter()
        .flat_map(|record| UpdatePolicy::servers(unit, &record.file));
    servers
        .filter_map(|name| cluster.units.get(name.as_str()))
        .any(|server| {
            let new_values_since = |hash| new_values(cluster, hash, server.hash);
            let previous = server
                .versions
                .as_ref()
                .and_then(|versions| versions.earlier.first());
            previous.is_some_and(|version| !new_values_since(version.hash).is_disjoint(&needed))
                || version_before_deployment(cluster, server)
                    .is_some_and(|hash| !new_values_since(hash).is_empty())
        })
}

fn version_before_deployment(cluster: &Cluster, unit: &Unit) -> Option<Hash> {
    let content = cluster.deployment_content(cluster.sets.get(unit.set.as_ref()?)?.active()?)?;
    Some(content.unit(unit.name.as_str())?.before.as_ref()?.hash)
}

/// The credentials that both versions of a unit read with different values, each with the new one.
fn new_values(cluster: &Cluster, from: Hash, to: Hash) -> BTreeSet<(String, Option<String>)> {
    let used = |hash| {
        cluster
            .files
            .get(&hash)
            .map_or(Vec::new(), |record| used_credentials(&record.file))
    };
    let (old, new) = (used(from), used(to).into_iter());
    let changed = new.filter(|new| {
        old.iter()
            .any(|old| old.name == new.name && old.version != new.version)
    });
    changed
        .map(|credential| (credential.name, credential.version))
        .collect()
}
