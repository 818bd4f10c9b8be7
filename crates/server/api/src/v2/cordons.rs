//! `/fleet/v2/cordons` and `/fleet/v2/machines/ID/cordon`: machines that get no new units, or are
//! drained.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admission::{Change, Edit};
use api_types::v2;
use axum::extract::{Path, State};
use model::limits::CORDON_REASON;
use model::operation::{Action, Kind, Operation, Step};
use model::{Cordon, MachineId, Progress};
use records::RecordKind;

use crate::Api;
use crate::author::Author;
use crate::clock;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::query::{Query, param};
use crate::request::JsonBody;
use crate::response::{Either, Json, NoContent};

/// `GET /fleet/v2/cordons`: the cordons by machine id.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
) -> Result<Json<BTreeMap<String, v2::Cordon>>, ApiError> {
    let cluster = api.read_records(&[RecordKind::Cordons]).await?;
    let cordons: BTreeMap<String, v2::Cordon> = cluster
        .cordons
        .iter()
        .map(|(id, cordon)| (id.to_string(), cordon.into()))
        .collect();
    Ok(Json::of(&cordons))
}

/// `PUT /fleet/v2/machines/ID/cordon` cordons or drains a machine, which may be lost.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(id): Path<String>,
    author: Author,
    query: Query<param::Operation>,
    body: JsonBody<v2::Cordon>,
) -> Result<Either<Json<v2::Operation>, NoContent>, ApiError> {
    let cordon = validate(body.read().await?)?;
    let machine = MachineId::parse(&id).map_err(ApiError::bad_request)?;
    if !api.knows_machine(&machine).await? {
        return Err(ApiError::no_such_machine());
    }
    // list the steps before writing the cordon, because units may move at once
    let steps = match cordon.drain {
        Some(_) => {
            api.recheck_needs().await;
            let (sticky, change) = (
                cordon.drain_sticky,
                Change::of([Edit::Drain(machine.clone())]),
            );
            judge.admit(Change { sticky, ..change }).await?;
            Some(evictions(&api, &machine).await?)
        }
        None => None,
    };
    write(&api, &machine, Some(&cordon), &author).await?;
    let Some(steps) = steps else {
        return Ok(Either::Right(NoContent));
    };
    let drain = Operation::new(Kind::Drain, &id, &author.0, steps, clock::unix_time());
    let begun = api.begin_operation(drain).await?;
    Ok(super::operations::answer(&query, &begun))
}

/// Returns the steps of a drain: an eviction for each unit that has yet to leave the machine.
async fn evictions(api: &Api, machine: &MachineId) -> Result<Vec<Step>, ApiError> {
    let cluster = api
        .read_records(&[RecordKind::Targets, RecordKind::States])
        .await?;
    // an earlier drain may have moved a unit that is still stopping here
    let is_here = |unit| {
        cluster
            .unit_states
            .get(unit)
            .is_some_and(|states| states.contains_key(machine))
    };
    let units = cluster
        .targets
        .iter()
        .filter(|(unit, at)| *at == machine || is_here(*unit));
    let steps = units.map(|(unit, _)| Step::new(unit.clone(), Action::Evict).on(Some(machine)));
    Ok(steps
        .map(|step| step.with(Progress::InProgress, ""))
        .collect())
}

/// `DELETE /fleet/v2/machines/ID/cordon` lets the machine take units again.
pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(id): Path<String>,
    author: Author,
) -> Result<NoContent, ApiError> {
    let machine = MachineId::parse(&id).map_err(ApiError::bad_request)?;
    judge
        .admit(Change::of([Edit::Uncordon(machine.clone())]))
        .await?;
    write(&api, &machine, None, &author).await
}

fn validate(cordon: v2::Cordon) -> Result<Cordon, ApiError> {
    if cordon.drain == Some(0) {
        return Err(ApiError::bad_request("drain: must be 1 or more"));
    }
    let max_grace = Cordon::MAX_GRACE.as_secs();
    if cordon.grace > max_grace {
        let message = format!("grace: must be {max_grace} s or less");
        return Err(ApiError::bad_request(message));
    }
    let from_now = |seconds| clock::unix_time().saturating_add(Duration::from_secs(seconds));
    let deadline = cordon.deadline_seconds.map(from_now);
    let deadline = deadline.or(cordon.deadline.map(Duration::from_secs));
    // shorten the reason, because the event of each unit that leaves the machine repeats it
    let mut reason = cordon.reason;
    while reason.len() > CORDON_REASON.max {
        reason.pop();
    }
    Ok(Cordon {
        reason,
        drain: cordon.drain,
        drain_sticky: cordon.sticky,
        grace: Duration::from_secs(cordon.grace),
        deadline: deadline.filter(|_| cordon.drain.is_some()),
    })
}

impl Api {
    /// Whether a machine belongs to the cluster. It may be off or lost.
    async fn knows_machine(&self, id: &MachineId) -> Result<bool, ApiError> {
        if self.members().contains_key(id) {
            return Ok(true);
        }
        let kinds = [
            RecordKind::Cordons,
            RecordKind::LostMachines,
            RecordKind::Machines,
        ];
        let cluster = self.read_records(&kinds).await?;
        Ok(cluster.machines.contains_key(id)
            || cluster.lost_machines.contains_key(id)
            || cluster.cordons.contains_key(id))
    }
}

async fn write(
    api: &Api,
    id: &MachineId,
    cordon: Option<&Cordon>,
    author: &Author,
) -> Result<NoContent, ApiError> {
    api.registry
        .cordon(id, cordon, &author.0)
        .await
        .map_err(|error| ApiError::registry("cordoning a machine", &error))?;
    Ok(NoContent)
}
