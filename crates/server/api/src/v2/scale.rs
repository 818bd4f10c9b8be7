//! `POST /fleet/v2/units/TEMPLATE/scale`: launches the missing instances, and records an operation in
//! which the leader waits for them and then removes the surplus ones.

use std::sync::Arc;
use std::time::Duration;

use admission::{Change, Edit};
use api_types::v1;
use api_types::v2::{ScaleRequest, Scaled};
use axum::extract::{Path, State};
use model::operation::{Action, Kind, Operation, Step};
use model::requirements::{self, MAX_INSTANCES, instance_file};
use model::{Cluster, DesiredState, Progress, Requirements};
use records::RecordKind;
use unit_directory::Scaling;
use unitfile::{UnitFile, UnitName};

use super::units::{parse_set, summaries};
use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::request::JsonBody;
use crate::response::Json;
use crate::rules::{UnitRequest, WriteMode};
use crate::uninterrupted::uninterrupted;
use crate::v1::convert;
use crate::{Api, clock};

const KINDS: [RecordKind; 2] = [RecordKind::Sets, RecordKind::Units];

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(name): Path<String>,
    author: Author,
    body: JsonBody<ScaleRequest>,
) -> Result<Json<Scaled>, ApiError> {
    let request = body.read().await?;
    if request.count > MAX_INSTANCES {
        let message = format!("count: must be {MAX_INSTANCES} or less");
        return Err(ApiError::bad_request(message));
    }
    let template = UnitName::parse(&name).map_err(ApiError::bad_request)?;
    if !template.is_template() {
        return Err(ApiError::bad_request(format!(
            "{template} is not a template"
        )));
    }
    // a client that leaves must not end the request between the units and the record
    let scaled =
        uninterrupted(async move { scale(&api, &template, &request, &author, &judge).await });
    Ok(Json::of(&scaled.await?))
}

async fn scale(
    api: &Api,
    template: &UnitName,
    request: &ScaleRequest,
    author: &Author,
    judge: &Judge,
) -> Result<Scaled, ApiError> {
    let subject = template.as_str();
    // Cancel a running scale before the final plan, or the leader could remove an instance that the
    // plan counts on. The plan in the loop is only a test, so that a request that will be refused
    // cancels nothing.
    while let Some(running) = api.operation(subject).await?.filter(Operation::is_running) {
        plan(
            api,
            &api.read_records(&KINDS).await?,
            template,
            request.count,
            judge,
        )
        .await?;
        api.change_running(&running, |operation| {
            operation.cancel(
                "a later request has replaced it".to_owned(),
                clock::unix_time(),
            )
        })
        .await?;
    }
    let cluster = api.read_records(&KINDS).await?;
    let (scaling, file) = plan(api, &cluster, template, request.count, judge).await?;
    let mut steps = launch(api, &scaling, &file, author).await?;
    if request.no_wait {
        let started = steps
            .iter_mut()
            .filter(|step| step.progress == Progress::InProgress);
        started.for_each(|step| step.progress = Progress::Done);
    }
    steps.extend(
        scaling
            .remove
            .into_iter()
            .map(|unit| Step::new(unit, Action::Remove)),
    );
    let mut operation = Operation {
        pending_timeout: Duration::from_secs(request.pending_seconds),
        deployment: cluster.latest_deployment_of(subject),
        ..Operation::new(Kind::Scale, subject, &author.0, steps, clock::unix_time())
    };
    operation.limit_reasons();

    Ok(Scaled {
        operation: api.begin_operation(operation).await?,
        global: Requirements::from_unit_file(template, &file).global,
        instances: requirements::instances(&file),
    })
}

/// Returns the changes if the judge admits them, and the file of the template.
async fn plan(
    api: &Api,
    cluster: &Cluster,
    template: &UnitName,
    count: u32,
    judge: &Judge,
) -> Result<(Scaling, Arc<UnitFile>), ApiError> {
    let scaling = unit_directory::scale(template, count, &summaries(cluster));
    let scaling = scaling.map_err(ApiError::conflict)?;
    let hashes = Vec::from_iter(cluster.units.get(template).map(|unit| unit.hash));
    let files = api.registry.files(&hashes).await;
    let files = files.map_err(|error| ApiError::registry("reading unit files", &error))?;
    let missing = || ApiError::conflict(format!("the cluster has no unit file for {template}"));
    let file = files.into_values().next().ok_or_else(missing)?;
    let of_instances = Arc::new(instance_file(&file));
    let starts = scaling.start.iter().map(|(name, is_new)| {
        if *is_new {
            Edit::Store(
                name.clone(),
                Arc::clone(&of_instances),
                DesiredState::Launched,
            )
        } else {
            Edit::SetState(name.clone(), DesiredState::Launched)
        }
    });
    let removals = scaling.remove.iter().cloned().map(Edit::Destroy);
    judge.admit(Change::of(starts.chain(removals))).await?;
    Ok((scaling, file))
}

/// Launches instances under the rules of all requests for units. Returns a step for each.
async fn launch(
    api: &Api,
    scaling: &Scaling,
    template: &UnitFile,
    author: &Author,
) -> Result<Vec<Step>, ApiError> {
    let (set, options) = (
        parse_set(&scaling.set)?,
        convert::options(&instance_file(template)),
    );
    let mode = WriteMode {
        author: Arc::clone(&author.0),
        rollout: false,
        start: false,
    };
    let mut steps = Vec::new();
    // write in batches to limit the memory: each request has its own copy of the file
    for batch in scaling.start.chunks(client::BATCH_SIZE) {
        let requests = batch.iter().map(|(name, is_new)| {
            let unit = v1::Unit {
                name: name.to_string(),
                desired_state: DesiredState::Launched.to_string(),
                options: if *is_new { options.clone() } else { Vec::new() },
                ..v1::Unit::default()
            };
            UnitRequest::new_v2(unit, set.clone())
        });
        let requests = requests.collect::<Result<_, _>>()?;
        for ((name, is_new), result) in batch.iter().zip(api.write_units(requests, &mode).await?) {
            let action = if *is_new { Action::Add } else { Action::Start };
            let mut step = Step::new(name.clone(), action);
            (step.progress, step.reason) = match result {
                Ok(_) => (Progress::InProgress, String::new()),
                Err(error) => (Progress::Refused, error.message),
            };
            steps.push(step);
        }
    }
    Ok(steps)
}
