//! Which changes of units become a rollout, and what the rollout updates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use unitfile::{Hash, UnitFile};

use super::{Rollout, TargetId, TargetUpdate};
use crate::requirements::UpdatePolicy;
use crate::{Cluster, DesiredState, Kind, Phase, Requirements, Unit, UnknownFields};

/// The longest settle time for a version that the unit has run before. It is short, because the
/// version being replaced is probably broken, and users are waiting.
const PROVEN_SETTLE_TIME: Duration = Duration::from_secs(2);

impl Rollout {
    /// Creates a rollout that has no targets yet. It has the fastest pace, until `follow_policy`
    /// slows it down. `time` is in seconds since the Unix epoch.
    pub fn new(id: Arc<str>, author: Arc<str>, time: u64) -> Rollout {
        Rollout {
            id,
            author,
            time,
            parallelism: u32::MAX,
            settle_time: Duration::ZERO,
            phase: Phase::Requested,
            failure: None,
            targets: BTreeMap::new(),
            order: None,
            turn: 0,
            pause: None,
            is_out_of_service: false,
            revision: 0,
            unknown_fields: UnknownFields::default(),
        }
    }

    /// Adds a unit that is to get the version `to`, whose unit file is `file`. `previous` is the latest
    /// rollout of the service.
    pub fn add_update(
        &mut self,
        cluster: &Cluster,
        unit: &Unit,
        (to, file): (Hash, Option<&UnitFile>),
        previous: Option<&Rollout>,
    ) {
        if let Some(file) = file.filter(|_| !unit.name.is_template()) {
            let mut policy = UpdatePolicy::from_unit_file(&unit.name, file);
            if has_run(unit, to) {
                policy.settle_time = policy.settle_time.min(PROVEN_SETTLE_TIME);
            }
            self.follow_policy(policy);
        }
        let mut targets = targets(cluster, unit, previous);
        if targets.is_empty() {
            // the unit runs nowhere, and only joins the rollout of its service; see `joins_rollout`
            targets.insert(TargetId {
                unit: unit.name.clone(),
                machine: None,
            });
        }
        for id in targets {
            self.targets.insert(id, TargetUpdate::new(unit.hash, to));
        }
    }

    /// Slows the rollout down to the pace that one of its units asks for.
    pub fn follow_policy(&mut self, policy: UpdatePolicy) {
        self.parallelism = self.parallelism.min(policy.parallelism);
        self.settle_time = self.settle_time.max(policy.settle_time);
    }
}

/// Whether a new file and desired state need a rollout: the unit stays in service, and runs or is being
/// updated. `previous` is the latest rollout of its service.
pub fn needs_rollout(
    cluster: &Cluster,
    unit: &Unit,
    file: &UnitFile,
    desired: DesiredState,
    previous: Option<&Rollout>,
) -> bool {
    stays_in_service(unit, file, desired)
        && Requirements::from_unit_file(&unit.name, file).global == is_global(unit)
        && !targets(cluster, unit, previous).is_empty()
}

/// Whether a unit that needs no rollout joins that of its service, so that all units have the same
/// version in the end: a template, or a unit that stays in service on one machine.
pub fn joins_rollout(unit: &Unit, file: &UnitFile, desired: DesiredState) -> bool {
    unit.name.is_template()
        || stays_in_service(unit, file, desired)
            && !is_global(unit)
            && !Requirements::from_unit_file(&unit.name, file).global
}

/// Whether a unit is launched before and after a change, or is a loaded service, which a socket or path
/// unit starts.
fn stays_in_service(unit: &Unit, file: &UnitFile, desired: DesiredState) -> bool {
    desired == unit.desired
        && match desired {
            DesiredState::Launched => true,
            DesiredState::Loaded => matches!(Kind::of(&unit.name, file), Kind::Service { .. }),
            DesiredState::Inactive => false,
        }
}

/// Whether a version was rolled out to a unit before. Versions that were withdrawn are forgotten.
fn has_run(unit: &Unit, version: Hash) -> bool {
    let mut versions = unit.versions.iter().flat_map(|versions| versions.iter());
    versions.any(|known| known.hash == version)
}

/// The targets of a unit that run or are being updated. The leader adds further machines of a global
/// unit.
fn targets(cluster: &Cluster, unit: &Unit, previous: Option<&Rollout>) -> BTreeSet<TargetId> {
    let states = cluster.unit_states.get(&unit.name).into_iter().flatten();
    let running = states.filter(|(_, state)| state.occupies_machine());
    let running = running.map(|(machine, _)| TargetId {
        unit: unit.name.clone(),
        machine: is_global(unit).then(|| machine.clone()),
    });
    let unfinished = previous
        .into_iter()
        .flat_map(|it| it.targets_of(&unit.name));
    running
        .chain(unfinished.map(|(id, _)| id.clone()))
        .collect()
}

fn is_global(unit: &Unit) -> bool {
    unit.requirements.as_ref().is_some_and(|it| it.global)
}
