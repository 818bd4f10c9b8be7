//! Whether the state of the cluster permits a change, and which record to write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use deployment_plan::WithdrawnJob;
use model::credentials::used_credentials;
use model::limits;
use model::{
    Activity, Cluster, DesiredState, Event, MachineId, Unit, UnitRecord, UnknownFields, Version,
};
use records::{Precondition, UnitSnapshot, UnitWrite};
use unitfile::UnitName;

use super::{RequestError, UnitChange, UnitRequest, WriteMode};

/// Refuses to start a new unit whose machine is not a member: it would be placed elsewhere.
pub(crate) fn check_machine(
    request: &UnitRequest,
    change: &UnitChange,
    members: &BTreeSet<MachineId>,
) -> Result<(), RequestError> {
    match &request.machine {
        Some(id) if change.desired_state() != DesiredState::Inactive && !members.contains(id) => {
            Err(RequestError::conflict(format!(
                "machine {id}, which the unit belongs on, is not a member of the cluster: \
                 try again when it is back, or create the unit inactive and start it elsewhere"
            )))
        }
        _ => Ok(()),
    }
}

/// Refuses a unit file whose credentials systemd would not pass to the unit. `sizes` has those of the
/// latest values.
pub(crate) fn check_credentials(
    name: &UnitName,
    change: &UnitChange,
    sizes: &BTreeMap<String, usize>,
) -> Result<(), RequestError> {
    let used = change.file().map(used_credentials).unwrap_or_default();
    let used = used.iter().map(|credential| {
        let size = sizes.get(&credential.name).copied();
        (credential.name.as_str(), size.unwrap_or(0))
    });
    limits::check_credentials(name.as_str(), used).map_err(RequestError::too_large)
}

/// Refuses to start a job that a failed deployment has rolled back. The start would run the
/// previous version, while the operator probably wants to retry the new one.
pub(crate) fn check_job(
    name: &UnitName,
    change: &UnitChange,
    withdrawn: Option<&WithdrawnJob>,
) -> Result<(), RequestError> {
    match (change, withdrawn) {
        (UnitChange::SetState(_, DesiredState::Launched), Some(job)) => {
            Err(RequestError::conflict(format!(
                "the job has its previous version, because deployment {} has failed; \"fleetctl \
                 restart {name}\" runs the new version, and \"fleetctl undo --set\" gives it up",
                job.deployment
            )))
        }
        _ => Ok(()),
    }
}

/// Returns the record to write. `now` is the time since the Unix epoch.
pub(crate) fn unit_write<'a>(
    request: &UnitRequest,
    change: &'a UnitChange,
    snapshot: &UnitSnapshot,
    mode: &WriteMode,
    now: Duration,
) -> UnitWrite<'a> {
    let (hash, file, desired) = match change {
        UnitChange::PutFile(hash, file, desired) => (*hash, Some(file), *desired),
        UnitChange::SetState(hash, desired) => (*hash, None, *desired),
    };
    let stored = snapshot.cluster.units.get(&request.name);
    let mut record = stored.map_or_else(|| UnitRecord::new(hash, desired), UnitRecord::from);
    record.desired = desired;
    if request.set.is_some() {
        record.set.clone_from(&request.set);
    }
    if file.is_some() {
        record.replace_version(Version {
            hash,
            time: now.as_secs(),
            author: Arc::clone(&mode.author),
            unknown_fields: UnknownFields::default(),
        });
    }
    if mode.start && stored.is_some_and(|unit| is_down(&snapshot.cluster, unit)) {
        request_start(&mut record, now);
    }
    // malformed records have a revision, too, and are overwritten
    let revision = snapshot.revisions.get(&request.name);
    UnitWrite {
        name: request.name.clone(),
        record,
        file,
        precondition: revision.map_or(Precondition::Absent, |revision| {
            Precondition::Revision(*revision)
        }),
        machine: request.machine.clone().filter(|_| revision.is_none()),
    }
}

/// Asks for another attempt to run a launched unit. `now` is the time since the Unix epoch.
pub(super) fn request_start(record: &mut UnitRecord, now: Duration) {
    let request_time = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    // increases even if the clock was set back
    record.start_request = request_time.max(record.start_request.saturating_add(1));
}

/// The event that a write stops or unloads a unit; none for other writes.
pub(crate) fn shutdown_event(
    write: &UnitWrite<'_>,
    snapshot: &UnitSnapshot,
    author: &str,
) -> Option<Event> {
    let before = snapshot.cluster.units.get(&write.name)?.desired;
    let request = match write.record.desired {
        desired if desired >= before || write.file.is_some() => return None,
        DesiredState::Inactive => "unload",
        DesiredState::Loaded | DesiredState::Launched => "stop",
    };
    Some(Event::requested(&write.name, request, author))
}

/// Whether a write repeats the record of a job. It must be skipped: with a new revision, a finished job
/// would run again on its next machine (see [`Launch`](model::run::Launch)).
pub(crate) fn leaves_job_unchanged(write: &UnitWrite<'_>, snapshot: &UnitSnapshot) -> bool {
    snapshot.cluster.units.get(&write.name).is_some_and(|unit| {
        unit.requirements
            .as_ref()
            .is_some_and(|requirements| requirements.is_job)
            && write.record == UnitRecord::from(unit)
    })
}

/// Whether a launched unit needs another start: it has no machine after failed attempts, or one of
/// its machines neither runs it nor has finished it.
fn is_down(cluster: &Cluster, unit: &Unit) -> bool {
    let name = &unit.name;
    if !cluster.targets.contains_key(name) && cluster.reschedules.contains_key(name) {
        return unit.desired == DesiredState::Launched;
    }
    let states = cluster.unit_states.get(&unit.name).into_iter().flatten();
    let mut activities = states.map(|(_, state)| state.activity());
    unit.desired == DesiredState::Launched && activities.any(Activity::needs_start)
}
