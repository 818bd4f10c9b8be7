//! `/fleet/v2/sets`: the sets, their deployments, and the differences between two of them.
//!
//! A set is the units and credentials of one directory. Each `fleetctl apply` of it is a numbered
//! deployment.
//!
//! | file | content |
//! |---|---|
//! | `apply` | the requests that plan and record a deployment |
//! | `follow` | the progress of a deployment as a stream |
//! | `variables` | the names of the variables, and the values that plans read |

pub(crate) mod apply;
mod follow;
pub(crate) mod variables;

use std::collections::BTreeMap;
use std::sync::Arc;

use admission::Change;
use api_types::v2::{self, PromoteRequest, Set, SetDiff};
use axum::extract::{Path, State};
use deployment_plan::{UndoError, WithdrawnJob, is_down, withdrawn_job};
use model::deployment::{Content, Deployment, SetRecord};
use model::{Cluster, Phase, Unit};
use records::RecordKind;
use unitfile::UnitName;

use crate::error::ApiError;
use crate::judge::Judge;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Either, Json, Lines, NoContent};
use crate::selection::is_in;
use crate::{Api, worker};

/// `GET /fleet/v2/sets`. With `brief=1`, no unit is read or counted.
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Namespace, param::Brief)>,
) -> Result<Json<Vec<Set>>, ApiError> {
    let namespace = query.namespace()?;
    let respond = |mut sets: Vec<Set>| {
        sets.retain(|set| reach.contains(&set.name) && is_in(namespace.as_ref(), &set.name));
        Ok(Json::of(&sets))
    };
    if query.is_on(param::Brief) {
        let cluster = api.read_records(&[RecordKind::Sets]).await?;
        return respond(sets(&cluster));
    }
    let kinds = [
        RecordKind::Files,
        RecordKind::Machines,
        RecordKind::Sets,
        RecordKind::States,
        RecordKind::Targets,
        RecordKind::Units,
    ];
    respond(api.list(&kinds, sets).await?)
}

fn sets(cluster: &Cluster) -> Vec<Set> {
    let mut sets: BTreeMap<&str, Set> = BTreeMap::new();
    for (name, record) in &cluster.sets {
        let set = sets.entry(name).or_default();
        set.deployment = record
            .latest()
            .map(|deployment| v2::Deployment::new(name, deployment));
        set.refused = record.refused.as_ref().map_or(0, |refused| refused.time);
        set.variables.clone_from(&record.variables);
    }
    for unit in cluster.units.values() {
        if let Some(name) = &unit.set {
            let set = sets.entry(name).or_default();
            set.units += usize::from(!unit.name.is_template());
            let machine = cluster.targets.get(&unit.name);
            let waits_for_machine = unit.desired == model::DesiredState::Launched
                && machine.is_some_and(|id| !cluster.machines.contains_key(id));
            set.down += usize::from(waits_for_machine || is_down(cluster, unit));
        }
    }
    let named = |(name, set): (&str, Set)| Set {
        name: name.to_owned(),
        ..set
    };
    sets.into_iter().map(named).collect()
}

/// `DELETE /fleet/v2/sets/NAME`
pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    Path(set): Path<String>,
) -> Result<NoContent, ApiError> {
    let cluster = api
        .read_records(&[RecordKind::Sets, RecordKind::Units])
        .await?;
    let record = record(&cluster, &set)?;
    let mut units = cluster.units.values();
    if let Some(unit) = units.find(|unit| unit.set.as_deref() == Some(&set)) {
        return Err(ApiError::conflict(format!(
            "the set still has units, such as {}; \"fleetctl destroy --set\" removes them",
            unit.name
        )));
    }
    let failed = |error| ApiError::registry("deleting a set", &error);
    let is_deleted = record.active().is_none()
        && api
            .registry
            .delete_set(&set, record)
            .await
            .map_err(failed)?;
    if !is_deleted {
        return Err(ApiError::conflict(
            "the set is being deployed: try again when that has ended",
        ));
    }
    // the error is logged, and the next deployment tries again
    let _ = api.delete_unkept_credentials().await;
    Ok(NoContent)
}

/// `POST /fleet/v2/sets/NAME/promote`. A deployment that has continued or succeeded stays as it is, so
/// that the request can be repeated.
pub(crate) async fn promote(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(set): Path<String>,
    body: JsonBody<PromoteRequest>,
) -> Result<Json<v2::Deployment>, ApiError> {
    let request = body.read().await?;
    let cluster = api.current_records().await?;
    let latest = record(&cluster, &set)?
        .latest()
        .map_or(0, |deployment| deployment.number);
    let number = request.deployment.unwrap_or(latest);
    if deployment(&cluster, &set, number)?.phase.is_active() {
        let file = |hash: &_| Some(Arc::clone(&cluster.files.get(hash)?.file));
        // what the deployment shares was already admitted when it was recorded
        let allow_shared = true;
        judge
            .admit(Change::of_deployment(
                &content(&cluster, &set, number)?,
                file,
                allow_shared,
            ))
            .await?;
    }
    let promoted = api.registry.promote_deployment(&set, number).await;
    promoted.map_err(|error| ApiError::registry("promoting a deployment", &error))?;
    let cluster = api.read_set(&set).await?;
    let deployment = deployment(&cluster, &set, number)?;
    if !deployment.phase.is_active() && deployment.phase != Phase::Succeeded {
        return Err(ApiError::conflict(format!(
            "deployment {number} has ended as {}; see \"fleetctl history --set\"",
            deployment.phase
        )));
    }
    Ok(Json::of(&v2::Deployment::new(&set, deployment)))
}

/// `GET /fleet/v2/sets/NAME/deployments`
pub(crate) async fn history(
    State(api): State<Arc<Api>>,
    Path(set): Path<String>,
) -> Result<Json<Vec<v2::Deployment>>, ApiError> {
    let cluster = api.read_set(&set).await?;
    let deployments = record(&cluster, &set)?.deployments.iter();
    let deployments = deployments.map(|deployment| v2::Deployment::new(&set, deployment));
    Ok(Json::of(&deployments.collect::<Vec<_>>()))
}

/// `GET /fleet/v2/sets/NAME/deployments/NUMBER`
pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path((set, number)): Path<(String, String)>,
    query: Query<param::Follow>,
) -> Result<Either<Json<v2::Deployment>, Lines<v2::Deployment>>, ApiError> {
    let number = parse_number(&number)?;
    if query.is_on(param::Follow) {
        let cluster = api.read_set(&set).await?;
        deployment(&cluster, &set, number)?;
        let revision = record(&cluster, &set)?.revision;
        return Ok(Either::Right(follow::stream(&api, set, number, revision)));
    }
    let cluster = api.current_records().await?;
    let described = worker::compute(move || {
        let described =
            unit_directory::describe(&cluster, &set, deployment(&cluster, &set, number)?);
        described.ok_or_else(|| ApiError::from(UndoError::Incomplete(number)))
    });
    Ok(Either::Left(Json::of(&described.await??)))
}

/// `GET /fleet/v2/sets/NAME/diff?from=N&to=N`. By default, `to` is the latest deployment, and `from`
/// the one before `to`.
pub(crate) async fn diff(
    State(api): State<Arc<Api>>,
    Path(set): Path<String>,
    query: Query<(param::From, param::To)>,
) -> Result<Json<SetDiff>, ApiError> {
    let from = query.first(param::From).map(parse_number).transpose()?;
    let to = query.first(param::To).map(parse_number).transpose()?;
    let cluster = api.current_records().await?;
    let diff = worker::plan(move || {
        let latest = record(&cluster, &set)?
            .latest()
            .map_or(0, |deployment| deployment.number);
        let to = to.unwrap_or(latest);
        let from = from.unwrap_or(to.saturating_sub(1));
        let (new, old) = (content(&cluster, &set, to)?, content(&cluster, &set, from)?);
        let (units, credentials) = unit_directory::diff(&cluster, &old, &new);
        Ok::<_, ApiError>(SetDiff {
            from,
            to,
            units,
            credentials,
        })
    });
    Ok(Json::of(&diff.await??))
}

impl Api {
    /// Returns the jobs among `units` that a failed deployment has rolled back; see
    /// [`withdrawn_job`].
    pub(crate) async fn withdrawn_jobs(
        &self,
        units: &[&Unit],
    ) -> Result<BTreeMap<UnitName, WithdrawnJob>, ApiError> {
        let may_be_withdrawn = |unit: &&Unit| {
            unit.set.is_some()
                && unit.desired != model::DesiredState::Launched
                && unit
                    .requirements
                    .as_ref()
                    .is_some_and(|requirements| requirements.is_job)
        };
        let jobs = Vec::from_iter(units.iter().copied().filter(may_be_withdrawn));
        if jobs.is_empty() {
            return Ok(BTreeMap::new());
        }
        let cluster = self.current_records().await?;
        let withdrawn = |job: &Unit| Some((job.name.clone(), withdrawn_job(&cluster, job)?));
        Ok(jobs.into_iter().filter_map(withdrawn).collect())
    }

    async fn read_set(&self, set: &str) -> Result<Cluster, ApiError> {
        let read = self.wait_for(self.registry.set_snapshot(set)).await?;
        read.map_err(|error| ApiError::registry("reading the registry", &error))
    }
}

fn parse_number(text: &str) -> Result<u64, ApiError> {
    let invalid = |_| ApiError::bad_request(format!("{text:?} is not the number of a deployment"));
    text.parse().map_err(invalid)
}

fn record<'a>(cluster: &'a Cluster, set: &str) -> Result<&'a SetRecord, UndoError> {
    let record = cluster.sets.get(set);
    record.ok_or_else(|| UndoError::UnknownSet(set.into()))
}

fn deployment<'a>(
    cluster: &'a Cluster,
    set: &str,
    number: u64,
) -> Result<&'a Deployment, UndoError> {
    let deployment = record(cluster, set)?.get(number);
    deployment.ok_or(UndoError::NotKept(number))
}

/// The content of a deployment. The number 0 stands for the empty set.
fn content(cluster: &Cluster, set: &str, number: u64) -> Result<Content, UndoError> {
    if number == 0 {
        return Ok(Content::default());
    }
    let content = cluster.deployment_content(deployment(cluster, set, number)?);
    content.ok_or(UndoError::Incomplete(number))
}

impl From<UndoError> for ApiError {
    fn from(error: UndoError) -> Self {
        match error {
            UndoError::UnknownSet(_) | UndoError::NotKept(_) => {
                ApiError::not_found(&error.to_string())
            }
            _ => ApiError::conflict(error),
        }
    }
}
