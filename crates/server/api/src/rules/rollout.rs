//! Which changes become a rollout: new unit files of running units, and of units that are updated with them.
//!
//! A unit is *tied* to the units in its `Requires=`, `Requisite=`, `BindsTo=`, `PartOf=` and
//! `MachineOf=`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::requirements::ties;
use model::rollout::{self, needs_rollout};
use model::{DesiredState, Rollout};
use records::{StoredRollout, UnitSnapshot};
use unitfile::{Hash, UnitFile, UnitName};

use super::{IndexedChange, RequestError, UnitChange, UnitRequest};

/// Maximum size of the new unit files in one request to the registry. The rest follows in further
/// requests, which continue the same rollout.
const MAX_FILE_BYTES: usize = 512 * 1024;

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
        if let Some(change) = changes
            .first()
            .filter(|_| previous.is_some_and(Rollout::is_paused))
        {
            return Err(paused(&Rollout::service(&change.request.name)));
        }
        let mut request = RolloutRequest {
            rollout: Rollout::new(id, Arc::clone(author), time.as_secs()),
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
        request
            .rollout
            .check_size()
            .map_err(RequestError::too_large)?;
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
        self.rollout
            .add_update(&snapshot.cluster, unit, (version, file), previous);
        self.added.push(change.index);
    }
}

/// Refuses a change of a service whose rollout is paused: it would spread the version of the canary.
pub(crate) fn paused(service: &UnitName) -> RequestError {
    RequestError::conflict(format!(
        "{service} is paused at its canary; run \"fleetctl promote\" or \"fleetctl undo --set\" first"
    ))
}

/// Separates the changes that belong in rollouts from those to write at once.
///
/// A template or a unit that is down needs no rollout, but joins that of its service, so that the
/// whole service ends up with one version. It also gets a rollout if its service is tied to an
/// updated service, so that both are released together.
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
    let mut services: BTreeSet<UnitName> =
        updated.iter().map(|(index, _)| service(*index)).collect();
    // a large service comes in several requests, and a later one may have only units that are down
    let unfinished = rollouts.iter().filter(|(_, stored)| {
        stored
            .rollout
            .as_ref()
            .is_some_and(Rollout::is_active_update)
    });
    services.extend(unfinished.map(|(service, _)| service.clone()));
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
    let desired = change.desired_state();
    match change {
        UnitChange::PutFile(_, file, _) => {
            needs_rollout(&snapshot.cluster, unit, file, desired, rollout)
        }
        // an unfinished rollout would replace the file that the client wants to keep
        UnitChange::SetState(..) => {
            let is_being_updated =
                rollout.is_some_and(|rollout| rollout.next_version(&unit.name).is_some());
            let stays = desired == unit.desired && desired != DesiredState::Inactive;
            request.has_file() && stays && is_being_updated
        }
    }
}

/// Whether a change that needs no rollout joins that of its service.
fn joins_rollout(request: &UnitRequest, change: &UnitChange, snapshot: &UnitSnapshot) -> bool {
    match (change, snapshot.cluster.units.get(&request.name)) {
        (UnitChange::PutFile(_, file, desired), Some(unit)) => {
            rollout::joins_rollout(unit, file, *desired)
        }
        _ => false,
    }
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
        let is_reached =
            |pair: &[UnitName; 2]| pair.iter().any(|service| services.contains(service));
        let (reached, others): (Vec<_>, Vec<_>) = pairs.into_iter().partition(is_reached);
        if reached.is_empty() {
            return services;
        }
        services.extend(reached.into_iter().flatten());
        pairs = others;
    }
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
