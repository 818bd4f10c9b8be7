//! Writes units to the registry.
//!
//! Several clients may change a unit at the same time. Every write therefore expects the revision
//! that its decision is based on; if the unit has changed since, the request is decided again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::http::StatusCode;
use model::boot_order::{self, Transition};
use model::{DesiredState, Event, MachineId, Rollout};
use records::{RecordKind, StoredRollout, UnitEvents, UnitSnapshot, UnitWrite, WriteOutcome};
use unitfile::{Hash, UnitName};

use super::Api;
use super::error::ApiError;
use super::rules::{
    ChangedUnit, IndexedChange, RequestError, RolloutChange, RolloutRequest, UnitChange,
    UnitRequest, WriteMode, check_addresses, check_credentials, check_job, check_machine,
    leaves_job_unchanged, shutdown_event, split_updates, unit_write,
};
use super::worker;
use crate::clock;

/// Maximum number of attempts when other clients keep changing the same units.
pub(super) const MAX_ATTEMPTS: usize = 10;

type UnitResult = Result<Accepted, ApiError>;

/// A request that was carried out or, as part of a rollout, will be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Accepted {
    pub(super) status: StatusCode,
    /// The id of the rollout that updates the unit.
    pub(super) rollout: Option<Arc<str>>,
}

/// The outcome for one request. Requests without an outcome are decided again.
type RolloutOutcome = (usize, Result<Arc<str>, ApiError>);

impl Api {
    /// Carries out `requests` and returns one result for each, in order. If several requests are
    /// for the same unit, each sees the result of the previous one.
    ///
    /// # Errors
    /// The registry is unreachable. Some requests may have been carried out.
    pub(super) async fn write_units(
        &self,
        requests: Vec<UnitRequest>,
        mode: &WriteMode,
    ) -> Result<Vec<UnitResult>, ApiError> {
        let requests: Arc<[UnitRequest]> = requests.into();
        let mut results: Vec<Option<UnitResult>> = vec![None; requests.len()];
        // a batch has one request for each unit, so repeated names need further rounds
        for _ in 0..MAX_ATTEMPTS + requests.len() {
            let batch = next_batch(&requests, &results);
            if batch.is_empty() {
                break;
            }
            self.write_batch(&requests, &batch, mode, &mut results)
                .await?;
        }
        let gave_up = || Err(keeps_changing());
        Ok(results
            .into_iter()
            .map(|result| result.unwrap_or_else(gave_up))
            .collect())
    }

    /// Decides the requests with these indices on one snapshot, and writes their changes. Requests
    /// whose unit has changed since the snapshot get no result.
    async fn write_batch(
        &self,
        requests: &Arc<[UnitRequest]>,
        batch: &[usize],
        mode: &WriteMode,
        results: &mut [Option<UnitResult>],
    ) -> Result<(), ApiError> {
        let names: Vec<UnitName> = batch.iter().map(|&i| requests[i].name.clone()).collect();
        // Read the rollouts before the units. If a rollout ends between the two reads, its revision
        // is outdated, so the write fails and is decided again.
        let rollouts = if mode.rollout {
            self.read_rollouts(&names).await?
        } else {
            BTreeMap::new()
        };
        let snapshot = self.read_units(&names).await?;
        let decided = self
            .decide_and_check(requests, batch, &snapshot, results)
            .await?;
        let changes = self
            .check_resources(requests, decided, &snapshot, results)
            .await?;

        let (updates, direct) = if mode.rollout {
            split_updates(requests, &changes, &snapshot, &rollouts)
        } else {
            (Vec::new(), changes.iter().collect())
        };
        let updates = self.put_sets(requests, updates, &snapshot, mode).await?;
        let outcomes = self.put_rollouts(updates, &snapshot, &rollouts, &mode.author);
        for (i, outcome) in outcomes.await? {
            results[i] = Some(outcome.map(|id| Accepted {
                status: StatusCode::ACCEPTED,
                rollout: Some(id),
            }));
        }
        self.unload_copies(requests, &direct, &snapshot).await?;
        for (i, status) in self.put_changes(requests, &direct, &snapshot, mode).await? {
            results[i] = Some(Ok(Accepted {
                status,
                rollout: None,
            }));
        }
        Ok(())
    }

    /// Returns the change of each request that the state of its unit permits. Any other request
    /// gets its refusal in `results`.
    async fn decide_and_check(
        &self,
        requests: &Arc<[UnitRequest]>,
        batch: &[usize],
        snapshot: &UnitSnapshot,
        results: &mut [Option<UnitResult>],
    ) -> Result<Vec<IndexedChange>, ApiError> {
        let members = self.members_for(requests).await?;
        let decided = decide(requests, batch, snapshot).await?;
        let started = decided.iter().filter(|(_, change)| {
            matches!(change, Ok(UnitChange::SetState(_, DesiredState::Launched)))
        });
        let started = started.filter_map(|(i, _)| snapshot.cluster.units.get(&requests[*i].name));
        let withdrawn_jobs = self.withdrawn_jobs(&Vec::from_iter(started)).await?;
        let mut writes: Vec<IndexedChange> = Vec::new();
        for (i, change) in decided {
            let is_new = !snapshot.revisions.contains_key(&requests[i].name);
            let checked = change.and_then(|change| {
                if is_new {
                    check_machine(&requests[i], &change, &members)?;
                }
                let name = &requests[i].name;
                check_job(name, &change, withdrawn_jobs.get(name))?;
                Ok(change)
            });
            match checked {
                Ok(change) => writes.push((i, change)),
                Err(error) => results[i] = Some(Err(error.into())),
            }
        }
        Ok(writes)
    }

    /// Returns the `writes` whose units can have their addresses, credentials and files. Any other
    /// request gets its first refusal in `results`.
    async fn check_resources(
        &self,
        requests: &[UnitRequest],
        mut writes: Vec<IndexedChange>,
        snapshot: &UnitSnapshot,
        results: &mut [Option<UnitResult>],
    ) -> Result<Vec<IndexedChange>, ApiError> {
        let changed = writes.iter().map(|(i, change)| {
            ChangedUnit::new(
                &requests[*i].name,
                requests[*i].set.as_deref(),
                change,
                &snapshot.cluster,
            )
        });
        let mut checked = self.check_addresses(changed.collect()).await?.into_iter();
        writes.retain(|(i, _)| {
            let refusal = checked.next().and_then(Result::err);
            results[*i] = refusal.map(|error| Err(error.into()));
            results[*i].is_none()
        });
        let files = writes.iter().filter_map(|(_, change)| change.file());
        let sizes = self.sizes_for(files).await?;
        writes.retain(|(i, change)| {
            let checked = check_credentials(&requests[*i].name, change, &sizes);
            results[*i] = checked.err().map(|error| Err(error.into()));
            results[*i].is_none()
        });
        let files = writes.iter().filter_map(|(_, change)| change.file());
        let checked_files = self.require_files(files).await;
        writes.retain(|(i, change)| {
            let refusal = change.file().and_then(|file| checked_files.refusal(file));
            results[*i] = refusal.map(Err);
            results[*i].is_none()
        });
        Ok(writes)
    }

    /// Returns for each change whether the unit may have its addresses; nothing if no unit asks for one.
    async fn check_addresses(
        &self,
        changes: Vec<ChangedUnit<'_>>,
    ) -> Result<Vec<Result<(), RequestError>>, ApiError> {
        if !changes.iter().any(ChangedUnit::needs_check) {
            return Ok(Vec::new());
        }
        let cluster = self.current_records().await?;
        let machines = self.machine_addresses(&cluster);
        Ok(check_addresses(&changes, &cluster, &machines))
    }

    /// Adds the units of these updates to the sets that their requests name: a rollout only replaces
    /// unit files. Returns the updates whose units have not changed since the snapshot.
    async fn put_sets<'a>(
        &self,
        requests: &[UnitRequest],
        mut updates: Vec<RolloutChange<'a>>,
        snapshot: &UnitSnapshot,
        mode: &WriteMode,
    ) -> Result<Vec<RolloutChange<'a>>, ApiError> {
        let new_set = |update: &RolloutChange<'_>| {
            let unit = snapshot.cluster.units.get(&update.request.name)?;
            let is_new = update.request.set.is_some() && update.request.set != unit.set;
            is_new.then_some((update.index, UnitChange::SetState(unit.hash, unit.desired)))
        };
        let changes: Vec<IndexedChange> = updates.iter().filter_map(new_set).collect();
        if changes.is_empty() {
            return Ok(updates);
        }
        let written = self
            .put_changes(
                requests,
                &changes.iter().collect::<Vec<_>>(),
                snapshot,
                mode,
            )
            .await?;
        let written: BTreeSet<usize> = written.into_iter().map(|(index, _)| index).collect();
        let failed = |index| changes.iter().any(|(i, _)| *i == index) && !written.contains(&index);
        updates.retain(|update| !failed(update.index));
        Ok(updates)
    }

    /// Reads the rollouts of the services to which these units belong.
    pub(super) async fn read_rollouts(
        &self,
        units: &[UnitName],
    ) -> Result<BTreeMap<UnitName, StoredRollout>, ApiError> {
        let services: BTreeSet<UnitName> = units.iter().map(Rollout::service).collect();
        self.registry
            .rollouts(services)
            .await
            .map_err(|error| ApiError::registry("reading rollouts", &error))
    }

    /// Requests a rollout for each service. Returns the id of the rollout for each change.
    async fn put_rollouts(
        &self,
        changes: Vec<RolloutChange<'_>>,
        snapshot: &UnitSnapshot,
        rollouts: &BTreeMap<UnitName, StoredRollout>,
        author: &Arc<str>,
    ) -> Result<Vec<RolloutOutcome>, ApiError> {
        let mut by_service: BTreeMap<UnitName, Vec<RolloutChange<'_>>> = BTreeMap::new();
        for change in changes {
            let service = Rollout::service(&change.request.name);
            by_service.entry(service).or_default().push(change);
        }
        let now = clock::unix_time();
        let mut outcomes = Vec::new();
        for (service, changes) in by_service {
            let previous = rollouts.get(&service).cloned().unwrap_or_default();
            let id = uuid::Uuid::new_v4().simple().to_string().into();
            let rollout = previous.rollout.as_ref();
            let request = RolloutRequest::new(id, author, now, &changes, snapshot, rollout);
            let request = match request {
                Ok(request) => request,
                Err(error) => {
                    let refused = changes.iter();
                    outcomes
                        .extend(refused.map(|change| (change.index, Err(error.clone().into()))));
                    continue;
                }
            };
            let written = self
                .registry
                .put_rollout(
                    &service,
                    previous.revision,
                    &request.rollout,
                    &request.files,
                )
                .await
                .map_err(|error| ApiError::registry("writing a rollout", &error))?;
            if written {
                let id = &request.rollout.id;
                let added = request.added.iter();
                outcomes.extend(added.map(|&index| (index, Ok(Arc::clone(id)))));
            }
        }
        Ok(outcomes)
    }

    /// Writes the records of units, with events about those that are written.
    pub(super) async fn put_units(
        &self,
        writes: &[UnitWrite<'_>],
        events: Vec<Event>,
    ) -> Result<Vec<WriteOutcome>, ApiError> {
        let events = events
            .into_iter()
            .filter_map(|event| Some((event.unit.clone()?, event)));
        let events = self.this_machine().ok().map(|(writer, _)| UnitEvents {
            writer,
            events: events.collect(),
        });
        self.registry
            .put_units_with_events(writes, events.as_ref())
            .await
            .map_err(|error| ApiError::registry("writing units", &error))
    }

    /// Carries out the requests to unload units that are inactive already. A machine may still run
    /// such a unit, for example an orphan that was submitted again.
    async fn unload_copies(
        &self,
        requests: &[UnitRequest],
        changes: &[&IndexedChange],
        snapshot: &UnitSnapshot,
    ) -> Result<(), ApiError> {
        let requests = changes.iter().map(|(i, _)| &requests[*i]);
        let unloads = requests.filter(|request| request.is_unload());
        let units = unloads.filter_map(|request| snapshot.cluster.units.get(&request.name));
        let inactive = units.filter(|unit| unit.desired == DesiredState::Inactive);
        let names = Vec::from_iter(inactive.map(|unit| unit.name.clone()));
        if !names.is_empty() {
            let destroyed = self.registry.destroy_copies(&names).await;
            destroyed.map_err(|error| ApiError::registry("unloading units", &error))?;
        }
        Ok(())
    }

    /// Writes the records of units. Returns the status for each request that was carried out.
    async fn put_changes(
        &self,
        requests: &[UnitRequest],
        changes: &[&IndexedChange],
        snapshot: &UnitSnapshot,
        mode: &WriteMode,
    ) -> Result<Vec<(usize, StatusCode)>, ApiError> {
        let now = clock::unix_time();
        let (mut statuses, mut changed, mut records) = (Vec::new(), Vec::new(), Vec::new());
        for (i, change) in changes {
            let write = unit_write(&requests[*i], change, snapshot, mode, now);
            if leaves_job_unchanged(&write, snapshot) {
                statuses.push((*i, status(change)));
            } else {
                changed.push((*i, status(change)));
                records.push(write);
            }
        }
        // Write in the order of `After=`: db starts before app, and stops after it. Both lists are
        // sorted by the same ranks, so that each status stays paired with its record.
        let ranks = boot_order::ranks(&Vec::from_iter(records.iter().map(|write| {
            let stored = snapshot.cluster.files.get(&write.record.hash);
            Transition {
                unit: &write.name,
                file: write.file.or(stored.map(|record| &*record.file)),
                desired: write.record.desired,
            }
        })));
        let changed = boot_order::sorted(changed, ranks.clone());
        let records = boot_order::sorted(records, ranks);
        let events = records
            .iter()
            .filter_map(|write| shutdown_event(write, snapshot, &mode.author));
        let outcomes = self.put_units(&records, events.collect()).await?;
        let written = changed
            .into_iter()
            .zip(outcomes)
            .filter(|(_, outcome)| matches!(outcome, WriteOutcome::Written(_)));
        statuses.extend(written.map(|(status, _)| status));
        Ok(statuses)
    }

    /// Returns the members of the cluster if one of the requests names a machine.
    async fn members_for(&self, requests: &[UnitRequest]) -> Result<BTreeSet<MachineId>, ApiError> {
        if requests.iter().all(|request| request.machine.is_none()) {
            return Ok(BTreeSet::new());
        }
        let cluster = self.read_records(&[RecordKind::Machines]).await?;
        Ok(cluster.machines.keys().cloned().collect())
    }
}

/// The error after the last attempt.
pub(super) fn keeps_changing() -> ApiError {
    ApiError::conflict("other clients keep changing the unit: try again")
}

/// The response status when a change has been written.
fn status(change: &UnitChange) -> StatusCode {
    match change {
        UnitChange::PutFile(..) => StatusCode::CREATED,
        UnitChange::SetState(..) => StatusCode::NO_CONTENT,
    }
}

/// Returns the indices of the requests without a result; only the first one for each unit.
fn next_batch(requests: &[UnitRequest], results: &[Option<UnitResult>]) -> Vec<usize> {
    let mut names: BTreeSet<&UnitName> = BTreeSet::new();
    (0..requests.len())
        .filter(|&i| results[i].is_none() && names.insert(&requests[i].name))
        .collect()
}

/// Decides what each request of the batch changes.
async fn decide(
    requests: &Arc<[UnitRequest]>,
    batch: &[usize],
    snapshot: &UnitSnapshot,
) -> Result<Vec<(usize, Result<UnitChange, RequestError>)>, ApiError> {
    let requests = requests.clone();
    let units = &snapshot.cluster.units;
    let stored_files: Vec<(usize, Option<Hash>)> = batch
        .iter()
        .map(|&i| (i, units.get(&requests[i].name).map(|unit| unit.hash)))
        .collect();
    worker::compute(move || {
        stored_files
            .into_iter()
            .map(|(i, stored_file)| (i, requests[i].to_change(stored_file)))
            .collect()
    })
    .await
}
