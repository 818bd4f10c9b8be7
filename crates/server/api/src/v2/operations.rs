//! `/fleet/v2/operations`: lists, follows and cancels all work that takes time.
//!
//! An operation is the record of such work, such as a drain, with a step for each unit. Its subject
//! is the unit, set or machine that it is about.
//!
//! `NAME` is an operation's number. The latest scale of a template and the latest rebalance are
//! also *named by their subject*, such as `web@.service`. Without `all=1`, the list has only these.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v2::{self, OperationWait, WaitKind};
use axum::extract::{Path, State};
use model::operation::{Kind, Operation, Step};
use model::{Cluster, MachineId, Phase, Progress};
use records::RecordKind;
use scheduler::Explainer;

use super::{stop_wait, stream};
use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::{Either, Encoded, Json, Lines, NoContent};
use crate::snapshot::Snapshot;
use crate::{Api, clock};

/// For how many open steps of an operation the disruption budget is asked.
const MAX_EXPLAINED: usize = 10;

/// `GET /fleet/v2/operations`
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<param::All>,
) -> Result<Json<Vec<v2::Operation>>, ApiError> {
    let cluster = api.read_records(&[RecordKind::Operations]).await?;
    let mut listed = Vec::from_iter(cluster.operations.values().cloned());
    listed.retain(|operation| reach.contains(&operation.subject));
    if query.is_on(param::All) {
        listed.sort_by_key(|operation| operation.number);
    } else {
        listed.retain(|operation| {
            operation.kind.is_named_by_subject()
                && cluster.operation(&operation.subject) == Some(operation)
        });
        listed.sort_by(|a, b| a.subject.cmp(&b.subject));
    }
    let all = api.query(move |snapshot| {
        Vec::from_iter(listed.iter().map(|operation| describe(snapshot, operation)))
    });
    Ok(Json::of(&all.await?))
}

/// `GET /fleet/v2/operations/NAME`
pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    Path(name): Path<String>,
    query: Query<param::Follow>,
) -> Result<Either<Json<v2::Operation>, Lines<v2::Operation>>, ApiError> {
    let stored = api
        .operation(&name)
        .await?
        .filter(|operation| reach.contains(&operation.subject))
        .ok_or_else(no_such_operation)?;
    if !query.is_on(param::Follow) {
        let described = api
            .query(move |snapshot| describe(snapshot, &stored))
            .await?;
        return Ok(Either::Left(Json::of(&described)));
    }
    let (key, mut sent) = (stored.key(), None);
    Ok(Either::Right(stream::follow(
        &api,
        stored.revision,
        move |snapshot| {
            let Some(stored) = snapshot.cluster().operations.get(&key).cloned() else {
                return Break(Encoded::default());
            };
            let described = Some(describe(snapshot, &stored));
            // send a line only if the description has changed
            let line = Encoded::of(described.iter().filter(|_| described != sent));
            sent = described;
            if stored.is_running() {
                Continue(line)
            } else {
                Break(line)
            }
        },
    )))
}

/// `DELETE /fleet/v2/operations/NAME`
pub(crate) async fn cancel(
    State(api): State<Arc<Api>>,
    judge: Judge,
    reach: Reach,
    Path(name): Path<String>,
    Author(author): Author,
) -> Result<Json<v2::Operation>, ApiError> {
    let cluster = api
        .read_records(&[
            RecordKind::Operations,
            RecordKind::Rollouts,
            RecordKind::Sets,
            RecordKind::Targets,
        ])
        .await?;
    let found = cluster
        .operation(&name)
        .filter(|operation| reach.contains(&operation.subject));
    let is_named_by_subject = name.parse::<u64>().is_err();
    let stored = match found {
        Some(stored) if stored.is_running() => stored,
        _ if is_named_by_subject => return Err(ApiError::conflict("none is in progress")),
        Some(_) => return Err(ApiError::conflict("it has ended")),
        None => return Err(no_such_operation()),
    };
    let steps = ::operations::present_steps(&cluster, stored);
    reach.check_all(steps.iter().map(|step| step.unit.as_str()))?;
    ::operations::check_cancellable(&cluster, stored).map_err(ApiError::conflict)?;
    // the leader may take back the steps that have begun
    let begun = steps
        .iter()
        .filter(|step| step.progress != Progress::Waiting);
    judge
        .admit(Change::of(
            begun.map(|step| Edit::Interrupt(step.unit.clone())),
        ))
        .await?;
    let changed = api.change_running(stored, |operation| {
        operation.cancelled_by = Some(author.to_string());
        // End a scale or a rebalance right here. It has no steps to take back.
        if let Some(reason) = operation
            .cancel_request()
            .filter(|_| operation.kind.is_named_by_subject())
        {
            operation.cancel(reason, clock::unix_time());
        }
    });
    let changed = changed.await?;
    Ok(Json::of(
        &api.query(move |snapshot| describe(snapshot, &changed))
            .await?,
    ))
}

fn describe(snapshot: &mut Snapshot, operation: &Operation) -> v2::Operation {
    if !operation.is_running() {
        return operation.into();
    }
    let (cluster, explainer) = snapshot.explain();
    let steps = ::operations::present_steps(cluster, operation);
    let wait = wait(cluster, explainer, operation, &steps);
    v2::Operation::new(
        operation,
        &steps,
        wait.map(|(kind, awaited)| OperationWait { kind, awaited }),
    )
}

/// Says what a running operation waits for.
fn wait(
    cluster: &Cluster,
    explainer: &Explainer,
    operation: &Operation,
    steps: &[Step],
) -> Option<(WaitKind, String)> {
    let subject = operation.subject.as_str();
    let phase = || Some(cluster.sets.get(subject)?.latest()?.phase);
    match operation.kind {
        _ if cluster.leader.is_none() => Some((WaitKind::Leader, "a leader".to_owned())),
        Kind::Deploy if phase() == Some(Phase::Paused) => Some((
            WaitKind::Promotion,
            format!("\"fleetctl promote {subject}\""),
        )),
        Kind::Reboot => {
            let awaited = &cluster.reboot.as_ref()?.turn.as_ref()?.awaited;
            (!awaited.is_empty()).then(|| (WaitKind::Step, awaited.clone()))
        }
        _ => wait_of_steps(cluster, explainer, operation, steps),
    }
}

/// Says what the steps in progress wait for or, if there are none, the waiting steps. A *gate*,
/// which holds a stop back as the disruption budget does, is named before a step's own work.
fn wait_of_steps(
    cluster: &Cluster,
    explainer: &Explainer,
    operation: &Operation,
    steps: &[Step],
) -> Option<(WaitKind, String)> {
    let begun = steps
        .iter()
        .find(|step| step.progress == Progress::InProgress);
    let examined = if begun.is_some() {
        Progress::InProgress
    } else {
        Progress::Waiting
    };
    let due = steps.iter().filter(|step| step.progress == examined);
    for step in due.take(MAX_EXPLAINED) {
        if let Some(wait) = stop_wait::of_unit(cluster, explainer, &step.unit) {
            return Some((WaitKind::Gate, wait.awaited));
        }
        if let Some(awaited) = destination_without_fleetd(cluster, step) {
            return Some((WaitKind::Gate, awaited));
        }
    }
    if let Some(awaited) = start_before_drain(cluster, explainer, operation) {
        return Some((WaitKind::Gate, awaited));
    }
    begun.map(|step| (WaitKind::Step, step.awaited()))
}

/// Names the fleetd for which a move waits, because its machine could not start the unit.
fn destination_without_fleetd(cluster: &Cluster, step: &Step) -> Option<String> {
    let to = step.destination()?;
    let is_down = cluster.machines.get(to)?.restarting;
    is_down.then(|| format!("fleetd on machine {}, which is down", to.short()))
}

/// Names the unit for which a drain waits although that unit is not one of its steps.
fn start_before_drain(
    cluster: &Cluster,
    explainer: &Explainer,
    operation: &Operation,
) -> Option<String> {
    if operation.kind != Kind::Drain {
        return None;
    }
    let machine: MachineId = operation.subject.parse().ok()?;
    let steps = || operation.steps.iter();
    // the drain waits only while one of its units is still placed on the machine
    if !steps().any(|step| cluster.targets.get(&step.unit) == Some(&machine)) {
        return None;
    }
    let mut moving = explainer.drain_paused_by(&machine).into_iter();
    let unit = moving.find(|&unit| steps().all(|step| step.unit != *unit))?;
    Some(format!(
        "{unit} to finish starting or stopping, before the drain moves the next unit"
    ))
}

fn no_such_operation() -> ApiError {
    ApiError::not_found("the cluster has no such operation")
}

pub(super) fn not_recorded(error: &records::Error) -> ApiError {
    ApiError::registry("recording an operation", error)
}

impl Api {
    /// Reads an operation by its number or subject.
    pub(super) async fn operation(&self, name: &str) -> Result<Option<Operation>, ApiError> {
        Ok(self
            .read_records(&[RecordKind::Operations])
            .await?
            .operation(name)
            .cloned())
    }

    /// Records a new operation.
    pub(super) async fn begin_operation(&self, new: Operation) -> Result<v2::Operation, ApiError> {
        let begun = self
            .registry
            .begin_operation(new)
            .await
            .map_err(|error| not_recorded(&error))?;
        Ok((&begun).into())
    }

    /// Changes an operation unless it has ended, and returns it.
    pub(super) async fn change_running(
        &self,
        known: &Operation,
        change: impl Fn(&mut Operation),
    ) -> Result<Operation, ApiError> {
        let changed = self.registry.change_operation(known, |operation| {
            if operation.is_running() {
                change(operation);
            }
        });
        Ok(changed
            .await
            .map_err(|error| not_recorded(&error))?
            .unwrap_or_else(|| known.clone()))
    }
}

/// Responds with the operation if the client has asked for it, and otherwise without a body.
pub(super) fn answer(
    query: &Query<param::Operation>,
    operation: &v2::Operation,
) -> Either<Json<v2::Operation>, NoContent> {
    if query.is_on(param::Operation) {
        Either::Left(Json::of(operation))
    } else {
        Either::Right(NoContent)
    }
}
