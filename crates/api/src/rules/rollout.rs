//! Which changes become a rollout: new unit files of running units, and of units that are updated with them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fleet::requirements::{UpdatePolicy, ties};
use fleet::rollout::{MAX_TARGETS, RolloutPhase, TargetId, TargetUpdate};
use fleet::{DesiredState, Requirements, Rollout, Unit, UnknownFields};
use registry::{StoredRollout, UnitSnapshot};
use unitfile::{Hash, UnitFile, UnitName};

use super::{IndexedChange, RequestError, UnitChange, UnitRequest};

/// Maximum size of the new unit files in one request to the registry. The rest follows in further
/// requests, which continue the same rollout.
const MAX_FILE_BYTES: usize = 512 * 1024;

/// How long a unit must run without a crash after its return to an earlier version: the later one is
/// probably broken, and users are waiting.
const PROVEN_SETTLE_TIME: Duration = Duration::from_secs(2);

/// A change that belongs in a rollout, with the index of its request.
pub(crate) struct RolloutChange<'a> {
    pub(crate) index: usize,
    pub(crate) request: &'a UnitRequest,
    pub(crate) change: &'a UnitChange,
}

/// A rollout in the making.
pub(crate) struct RolloutRequest<'a> {
    pub(crate) rollout: Rollout,
    /// The new unit files.
    pub(crate) files: BTreeMap<Hash, &'a UnitFile>,
    file_bytes: usize,
    /// The indices of the requests that fit.
    pub(crate) added: Vec<usize>,
}

impl<'a> RolloutRequest<'a> {
    /// Requests a rollout of one service, which continues the `previous` one. `time` is the time since
    /// the Unix epoch.
    pub(crate) fn new(
        id: Arc<str>,
        author: &Arc<str>,
        time: Duration,
        changes: &[RolloutChange<'a>],
        snapshot: &UnitSnapshot,
        previous: Option<&Rollout>,
    ) -> Result<Self, RequestError> {
        let mut request = RolloutRequest {
            rollout: Rollout {
                id,
                author: Arc::clone(author),
                time: time.as_secs(),
                parallelism: u32::MAX,
                settle_time: Duration::ZERO,
                phase: RolloutPhase::Requested,
                failure: None,
                targets: BTreeMap::new(),
                revision: 0,
                unknown_fields: UnknownFields::default(),
            },
            files: BTreeMap::new(),
            file_bytes: 0,
            added: Vec::new(),
        };
        for change in changes {
            request.add(change, snapshot, previous);
        }
        if let Some(previous) = previous {
            request.rollout.continue_from(previous);
        }
        if request.rollout.targets.len() > MAX_TARGETS {
            return Err(RequestError::too_large(format!(
                "a rollout can have at most {MAX_TARGETS} units and machines"
            )));
        }
        Ok(request)
    }

    fn add(
        &mut self,
        change: &RolloutChange<'a>,
        snapshot: &UnitSnapshot,
        previous: Option<&Rollout>,
    ) {
        let name = &change.request.name;
        let Some(unit) = snapshot.cluster.units.get(name) else {
            return;
        };
        let stored_file = snapshot.cluster.files.get(&unit.hash);
        let (version, file) = match change.change {
            UnitChange::PutFile(hash, file, _) => {
                if !self.files.contains_key(hash) {
                    let bytes = file.to_string().len();
                    if !self.files.is_empty() && self.file_bytes + bytes > MAX_FILE_BYTES {
                        return;
                    }
                    self.file_bytes += bytes;
                    self.files.insert(*hash, file);
                }
                (*hash, Some(file))
            }
            UnitChange::SetState(hash, _) => (*hash, stored_file.map(|record| &*record.file)),
        };
        if let Some(file) = file.filter(|_| !name.is_template()) {
            let policy = UpdatePolicy::from_unit_file(name, file);
            let settle_time = if has_run(unit, version) {
                policy.settle_time.min(PROVEN_SETTLE_TIME)
            } else {
                policy.settle_time
            };
            self.rollout.parallelism = self.rollout.parallelism.min(policy.parallelism);
            self.rollout.settle_time = self.rollout.settle_time.max(settle_time);
        }
        let mut targets = targets(snapshot, unit, previous);
        if targets.is_empty() {
            // it is down and not global, or a template
            targets.insert(TargetId {
                unit: name.clone(),
                machine: None,
            });
        }
        for id in targets {
            let update = TargetUpdate::new(unit.hash, version);
            self.rollout.targets.insert(id, update);
        }
        self.added.push(change.index);
    }
}

/// Whether a version was rolled out to a unit before. Versions that were withdrawn are forgotten.
fn has_run(unit: &Unit, version: Hash) -> bool {
    let mut versions = unit.versions.iter().flat_map(|versions| versions.iter());
    versions.any(|known| known.hash == version)
}

/// Separates the changes that belong in rollouts from those to write at once.
///
/// Units that are down and templates join the rollout of their service: all have the same version when
/// it ends. Those of services that are tied to an updated one get a rollout as well, so that all of
/// them are released together.
pub(crate) fn split_updates<'a>(
    requests: &'a [UnitRequest],
    changes: &'a [IndexedChange],
    snapshot: &UnitSnapshot,
    rollouts: &BTreeMap<UnitName, StoredRollout>,
) -> (Vec<RolloutChange<'a>>, Vec<&'a IndexedChange>) {
    let service = |index: usize| Rollout::service(&requests[index].name);
    let (updated, others): (Vec<&IndexedChange>, Vec<_>) =
        changes.iter().partition(|(index, change)| {
            let stored = rollouts.get(&service(*index));
            let rollout = stored.and_then(|stored| stored.rollout.as_ref());
            is_update(&requests[*index], change, snapshot, rollout)
        });
    let services: BTreeSet<UnitName> = updated.iter().map(|(index, _)| service(*index)).collect();
    let files = changes.iter().filter_map(|(index, change)| match change {
        UnitChange::PutFile(_, file, _) => Some((&requests[*index].name, file)),
        UnitChange::SetState(..) => None,
    });
    let services = with_tied_services(services, files);
    let (joining, writes): (Vec<&IndexedChange>, _) =
        others.into_iter().partition(|(index, change)| {
            services.contains(&service(*index))
                && joins_rollout(&requests[*index], change, snapshot)
        });
    let updates = updated.into_iter().chain(joining);
    let updates = updates.map(|(index, change)| RolloutChange {
        index: *index,
        request: &requests[*index],
        change,
    });
    (updates.collect(), writes)
}

/// Whether a change belongs in a rollout: it replaces the file of a unit that runs or is being
/// updated. `rollout` is the latest rollout of its service.
fn is_update(
    request: &UnitRequest,
    change: &UnitChange,
    snapshot: &UnitSnapshot,
    rollout: Option<&Rollout>,
) -> bool {
    let Some(unit) = snapshot.cluster.units.get(&request.name) else {
        return false;
    };
    let is_launched =
        change.desired_state() == DesiredState::Launched && unit.desired == DesiredState::Launched;
    is_launched
        && match change {
            UnitChange::PutFile(_, file, _) => {
                let requirements = Requirements::from_unit_file(&unit.name, file);
                requirements.global == is_global(unit)
                    && !targets(snapshot, unit, rollout).is_empty()
            }
            // an unfinished rollout would replace the file that the client wants to keep
            UnitChange::SetState(..) => {
                request.has_file() && !unfinished_targets(unit, rollout).is_empty()
            }
        }
}

/// Whether a change replaces the file of a unit that is to run on one machine, before and after, or
/// that of a template. Such units join the rollout of their service.
fn joins_rollout(request: &UnitRequest, change: &UnitChange, snapshot: &UnitSnapshot) -> bool {
    let (UnitChange::PutFile(_, file, desired), Some(unit)) =
        (change, snapshot.cluster.units.get(&request.name))
    else {
        return false;
    };
    if unit.name.is_template() {
        return true;
    }
    let requirements = Requirements::from_unit_file(&unit.name, file);
    let is_launched = [*desired, unit.desired] == [DesiredState::Launched; 2];
    is_launched && !is_global(unit) && !requirements.global
}

/// Adds the services that new unit files tie to these, directly or through others.
fn with_tied_services<'a>(
    mut services: BTreeSet<UnitName>,
    files: impl Iterator<Item = (&'a UnitName, &'a UnitFile)>,
) -> BTreeSet<UnitName> {
    if services.is_empty() {
        return services;
    }
    let tied = files.flat_map(|(unit, file)| {
        let names = ties(unit, file).into_iter();
        let others = names.filter_map(|tie| UnitName::parse(&tie.name).ok());
        others.map(|other| [Rollout::service(unit), Rollout::service(&other)])
    });
    let mut pairs: Vec<[UnitName; 2]> = tied.collect();
    loop {
        let is_reached = |pair: &[UnitName; 2]| pair.iter().any(|it| services.contains(it));
        let (reached, others): (Vec<_>, Vec<_>) = pairs.into_iter().partition(is_reached);
        if reached.is_empty() {
            return services;
        }
        services.extend(reached.into_iter().flatten());
        pairs = others;
    }
}

/// The targets of a unit that run or are being updated. The leader adds further machines of a global
/// unit.
fn targets(snapshot: &UnitSnapshot, unit: &Unit, rollout: Option<&Rollout>) -> BTreeSet<TargetId> {
    let states = snapshot.cluster.unit_states.get(&unit.name);
    let running = states.into_iter().flatten();
    let running = running.filter(|(_, state)| state.occupies_machine());
    let mut targets = unfinished_targets(unit, rollout);
    targets.extend(running.map(|(machine, _)| TargetId {
        unit: unit.name.clone(),
        machine: is_global(unit).then(|| machine.clone()),
    }));
    targets
}

fn unfinished_targets(unit: &Unit, rollout: Option<&Rollout>) -> BTreeSet<TargetId> {
    let targets = rollout
        .into_iter()
        .flat_map(|rollout| rollout.targets_of(&unit.name));
    targets.map(|(id, _)| id.clone()).collect()
}

fn is_global(unit: &Unit) -> bool {
    unit.requirements
        .as_ref()
        .is_some_and(|requirements| requirements.global)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn tied_services_are_found_through_others() {
        let unit = |name: &str| UnitName::parse(name).unwrap();
        let file = |text: &str| UnitFile::parse(text.as_bytes()).unwrap();
        let files = [
            (
                unit("log@1.service"),
                file("[Unit]\nBindsTo=web@%i.service\n"),
            ),
            (
                unit("stats.service"),
                file("[X-Fleet]\nMachineOf=log@1.service\n"),
            ),
            (unit("other.service"), file("[Unit]\nAfter=web@1.service\n")),
        ];
        let updated = BTreeSet::from([unit("web@.service")]);
        let services = with_tied_services(updated, files.iter().map(|(unit, file)| (unit, file)));
        let names: Vec<&str> = services.iter().map(UnitName::as_str).collect();
        assert_eq!(names, ["log@.service", "stats.service", "web@.service"]);
    }
}
