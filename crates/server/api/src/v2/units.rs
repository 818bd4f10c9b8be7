//! `/fleet/v2/units`: lists all units, creates and changes many at once, and moves a unit to another
//! machine.

use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v1;
use api_types::v2::{MoveRequest, PutResult, PutResults, PutUnits, UnitSummary};
use axum::extract::{Path, State};
use model::limits::SET_NAME;
use model::operation::{Action, Kind, Operation, Step};
use model::{Activity, Cluster, DesiredState, MachineId, Progress, Refusal, Unit, UnitState};
use records::RecordKind;
use unitfile::UnitName;

use super::unit_status::next_hash;
use crate::Api;
use crate::author::Author;
use crate::error::ApiError;
use crate::json::{Object, from_fields};
use crate::judge::Judge;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Either, Json, NoContent};
use crate::rules::{RequestError, UnitRequest, WriteMode};
use crate::selection::is_in;
use crate::snapshot::Snapshot;
use crate::write_units::Accepted;

from_fields! {
    PutUnits {
        "units" => units (unwrap_units),
        "set" => set,
        "rollout" => rollout,
        "start" => start,
    }
}

fn unwrap_units<E>(units: Vec<Object<v1::Unit>>) -> Result<Vec<v1::Unit>, E> {
    Ok(units.into_iter().map(|Object(unit)| unit).collect())
}

/// `GET /fleet/v2/units` lists all units without their files.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<param::Namespace>,
) -> Result<Json<Vec<UnitSummary>>, ApiError> {
    let namespace = query.namespace()?;
    let kinds = [
        RecordKind::Files,
        RecordKind::Rollouts,
        RecordKind::States,
        RecordKind::Targets,
        RecordKind::Units,
    ];
    let mut units = api.list(&kinds, summaries).await?;
    units.retain(|unit| reach.contains(&unit.name) && is_in(namespace.as_ref(), &unit.name));
    Ok(Json::of(&units))
}

pub(super) fn summaries(cluster: &Cluster) -> Vec<UnitSummary> {
    let summary = |unit: &Unit| {
        let target = cluster.targets.get(&unit.name);
        let states = cluster.unit_states.get(&unit.name).into_iter().flatten();
        let mut states = states.map(|(_, state)| state);
        UnitSummary {
            name: unit.name.to_string(),
            hash: unit.hash.to_string(),
            next_hash: next_hash(cluster, unit),
            desired_state: unit.desired.into(),
            machine_id: target.map(ToString::to_string).unwrap_or_default(),
            global: unit.is_global(target.is_some()),
            failed: states
                .clone()
                .any(|state| state.activity() == Activity::Failed),
            down: unit.desired == DesiredState::Launched && states.clone().any(UnitState::is_down),
            running: states.any(UnitState::occupies_machine),
            set: unit.set.as_deref().unwrap_or_default().to_owned(),
            addresses: unit
                .requirements
                .iter()
                .flat_map(|requirements| &requirements.addresses)
                .map(ToString::to_string)
                .collect(),
        }
    };
    cluster.units.values().map(summary).collect()
}

/// `PUT /fleet/v2/units` applies the rules of API v1 to every unit. An error of one does not affect
/// the others.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    judge: Judge,
    author: Author,
    body: JsonBody<PutUnits>,
) -> Result<Json<PutResults>, ApiError> {
    let PutUnits {
        units,
        set,
        rollout,
        start,
    } = body.read_leniently().await?;
    let set = parse_set(&set)?;
    let names: Vec<String> = units.iter().map(|unit| unit.name.clone()).collect();
    let requests: Vec<Result<UnitRequest, RequestError>> = units
        .into_iter()
        .map(|unit| UnitRequest::new_v2(unit, set.clone()))
        .collect();
    let valid_requests = Vec::from_iter(requests.iter().flatten().cloned());
    judge
        .admit(judge.change_of(valid_requests.clone()).await?)
        .await?;
    let mode = WriteMode {
        author: author.0,
        rollout,
        start,
    };
    // `written` has results only for the valid requests; merge them with the errors of the others
    let mut written = api.write_units(valid_requests, &mode).await?.into_iter();
    let mut results = Vec::new();
    for (name, request) in names.into_iter().zip(requests) {
        let result = match request {
            Ok(_) => written
                .next()
                .unwrap_or_else(|| Err(ApiError::no_such_unit())),
            Err(error) => Err(error.into()),
        };
        results.push(put_result(name, result));
    }
    Ok(Json::of(&PutResults { results }))
}

/// Parses the name of a set. Empty: the units keep their sets.
pub(super) fn parse_set(name: &str) -> Result<Option<Arc<str>>, ApiError> {
    let max_length = SET_NAME.max;
    if name.len() > max_length || name.chars().any(char::is_control) {
        let message =
            format!("invalid set {name:?}: expected at most {max_length} printable bytes");
        return Err(ApiError::bad_request(message));
    }
    Ok((!name.is_empty()).then(|| name.into()))
}

pub(super) fn put_result(name: String, result: Result<Accepted, ApiError>) -> PutResult {
    match result {
        Ok(Accepted { status, rollout }) => PutResult {
            name,
            code: status.as_u16(),
            rollout: rollout.unwrap_or_default().to_string(),
            ..PutResult::default()
        },
        Err(error) => PutResult {
            name,
            code: error.status.as_u16(),
            message: error.message,
            ..PutResult::default()
        },
    }
}

/// `PUT /fleet/v2/units/NAME/machine` moves a unit to another machine.
pub(crate) async fn put_machine(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(name): Path<String>,
    Author(author): Author,
    query: Query<param::Operation>,
    body: JsonBody<MoveRequest>,
) -> Result<Either<Json<api_types::v2::Operation>, NoContent>, ApiError> {
    let MoveRequest {
        machine_id,
        force,
        sticky,
    } = body.read().await?;
    let machine = MachineId::parse(&machine_id).map_err(ApiError::bad_request)?;
    let unit = UnitName::parse(&name).map_err(|_| ApiError::no_such_unit())?;
    api.recheck_needs().await;
    let (checked_unit, checked_machine) = (unit.clone(), machine.clone());
    api.query(move |snapshot| check_move(snapshot, &checked_unit, &checked_machine, force))
        .await??;
    let change = Change::of([Edit::Move(unit.clone(), machine.clone())]);
    judge.admit(Change { sticky, ..change }).await?;
    let step = Step::new(unit.clone(), Action::Move).on(Some(&machine));
    let steps = vec![step.with(Progress::InProgress, "")];
    let operation = Operation::new(Kind::Move, &name, &author, steps, crate::clock::unix_time());
    api.registry
        .request_move(&unit, &model::MoveRequest { machine, force }, &author)
        .await
        .map_err(|error| ApiError::registry("moving a unit", &error))?;
    Ok(super::operations::answer(
        &query,
        &api.begin_operation(operation).await?,
    ))
}

/// Refuses a move that the leader would not make.
fn check_move(
    snapshot: &mut Snapshot,
    unit: &UnitName,
    machine: &MachineId,
    force: bool,
) -> Result<(), ApiError> {
    let (cluster, explainer) = snapshot.explain();
    if !cluster.units.contains_key(unit) {
        return Err(ApiError::no_such_unit());
    }
    if !cluster.targets.contains_key(unit) {
        let message = "only a unit that is assigned to one machine can be moved";
        return Err(ApiError::conflict(message));
    }
    let (_, refusals) = explainer
        .all_refusals(unit)
        .into_iter()
        .find(|(id, _)| id == machine)
        .ok_or_else(ApiError::no_such_machine)?;
    // the leader moves the units that are tied to this one together with it
    let is_tie = |refusal: &Refusal| match refusal {
        Refusal::Volume(refusal) => {
            matches!(**refusal, model::volume::VolumeRefusal::SharedWith(_))
        }
        other => matches!(other, Refusal::MissingPeer(_)),
    };
    let refusal = refusals.iter().find(|refusal| !is_tie(refusal));
    if let Some(refusal) = refusal {
        return Err(ApiError::conflict(format!(
            "the machine may not take it: {refusal}"
        )));
    }
    let stays = cluster.targets.get(unit) == Some(machine);
    match super::stop_wait::of_move(cluster, explainer, unit) {
        Some(wait) if wait.is_stalled() && !force && !stays => Err(ApiError::conflict(format!(
            "it must wait for {wait}; \"fleetctl move --force\" does not wait"
        ))),
        _ => Ok(()),
    }
}
