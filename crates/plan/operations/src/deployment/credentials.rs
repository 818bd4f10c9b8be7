//! Rolls back ("withdraws") the new value of a credential whose rollout has failed.
//!
//! `fleetctl credential set` makes a value the latest one, and then gives it to the units that use it.
//! If it stayed the latest one after a failure, the next version of each unit would get it again. A
//! deployment needs none of this: its values become the latest ones at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;

use model::credentials::{used_credentials, without_credential_versions};
use model::deployment::{CredentialWithdrawal, WithdrawnValue, Write};
use model::rollout::RolloutStep;
use model::{Cluster, DesiredState, Kind, Phase, Rollout, Unit, UnitRecord};
use unitfile::Hash;

/// What to write before a step that withdraws a rollout; none if it withdraws no credential.
pub fn withdrawn_credentials(
    cluster: &Cluster,
    step: &RolloutStep,
) -> Option<CredentialWithdrawal> {
    let (rollout, stored) = (step.rollout.as_ref()?, cluster.rollouts.get(&step.service)?);
    let is_new_failure = rollout.failure.is_some() && stored.phase != Phase::Restoring;
    if !is_new_failure || belongs_to_deployment(cluster, rollout) {
        return None;
    }
    let targets = rollout.targets.values();
    let changes: BTreeSet<(Hash, Hash)> = targets.map(|target| (target.from, target.to)).collect();
    let values = changes
        .into_iter()
        .flat_map(|change| new_values(cluster, change));
    let values: BTreeSet<WithdrawnValue> = values.collect();
    if values.is_empty() {
        return None;
    }
    // caches for each pair of versions whether they differ only in withdrawn values
    let mut cache: BTreeMap<(Hash, Hash), bool> = BTreeMap::new();
    let restore = |unit: &Unit| {
        let previous = unit.versions.as_ref()?.earlier.first()?.hash;
        let change = (previous, unit.hash);
        let is_withdrawn = *cache.entry(change).or_insert_with(|| {
            let new = new_values(cluster, change);
            !new.is_empty() && new.iter().all(|value| values.contains(value))
        });
        if !is_withdrawn {
            return None;
        }
        restore_idle(cluster, unit, previous)
    };
    let writes = cluster.units.values().filter_map(restore).collect();
    Some(CredentialWithdrawal {
        values: values.into_iter().collect(),
        writes,
    })
}

/// Whether a deployment has started the rollout, whose ID then begins with the deployment's ID.
fn belongs_to_deployment(cluster: &Cluster, rollout: &Rollout) -> bool {
    let mut deployments = cluster.sets.values().filter_map(|set| set.latest());
    deployments.any(|deployment| rollout.id.starts_with(&*deployment.id))
}

/// The values in which two versions differ; none if they differ in anything else.
fn new_values(cluster: &Cluster, (from, to): (Hash, Hash)) -> Vec<WithdrawnValue> {
    let (Some(from), Some(to)) = (cluster.files.get(&from), cluster.files.get(&to)) else {
        return Vec::new();
    };
    let pairs = zip(used_credentials(&from.file), used_credentials(&to.file));
    let differing = pairs.filter(|(previous, new)| previous.version != new.version);
    let mut values: Vec<WithdrawnValue> = differing
        .filter_map(|(previous, new)| {
            Some(WithdrawnValue {
                name: new.name,
                version: new.version?,
                previous: previous.version?,
            })
        })
        .collect();
    let plain = without_credential_versions;
    if !values.is_empty() && plain(&from.file).hash() != plain(&to.file).hash() {
        values.clear();
    }
    values
}

/// Gives the previous version back to a unit that would use the value later, such as the job of a
/// timer. A running service is left to its own rollout.
fn restore_idle(cluster: &Cluster, unit: &Unit, previous: Hash) -> Option<Write> {
    let rollout = cluster.rollouts.get(&Rollout::service(&unit.name));
    let is_job = Kind::of(&unit.name, &cluster.files.get(&previous)?.file)
        == Kind::Job { remains: false }
        && !unit.may_be_global();
    let mut states = cluster.unit_states.get(&unit.name).into_iter().flatten();
    let is_running = states.any(|(_, state)| state.occupies_machine());
    let is_idle = !is_running && (is_job || unit.desired != DesiredState::Launched);
    // leave a unit to the rollout that covers it, such as a template with its instances
    let has_rollout = |rollout: &Rollout| {
        let mut targets = rollout.targets.iter();
        targets.any(|(id, target)| id.unit == unit.name && target.to == unit.hash)
    };
    if !is_idle || rollout.is_some_and(has_rollout) {
        return None;
    }
    let mut record = UnitRecord::from(unit);
    record.restore_version(previous);
    // only load the unit, because a launched job would run again
    record.desired = record.desired.min(DesiredState::Loaded);
    Some(Write::Unit {
        name: unit.name.clone(),
        from: Some(UnitRecord::from(unit)),
        to: Some(record),
        machine: None,
    })
}
