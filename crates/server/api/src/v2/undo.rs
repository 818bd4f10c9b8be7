//! `POST /fleet/v2/units/NAME/undo`: returns a unit, or a template with its instances, to an earlier
//! version. Running units get it in a rollout, which records the progress and the outcome.

use std::sync::Arc;

use api_types::v1;
use api_types::v2::{self, UndoneUnit, UnitUndo, UnitUndoRequest};
use api_types::warning::Finding;
use axum::extract::{Path, State};
use deployment_plan::UndoError::NotKept;
use model::{Cluster, Rollout, Unit};
use unit_directory::{RequestedDeployment, ServiceHistory, Undo, UndoError, is_undone_with};
use unitfile::{UnitFile, UnitName};

use super::unit_status::unit_status;
use super::units::put_result;
use super::versions::versions;
use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::request::JsonBody;
use crate::response::Json;
use crate::rules::{RequestError, UnitRequest, WriteMode};
use crate::snapshot::Snapshot;
use crate::uninterrupted::uninterrupted;
use crate::v1::convert;
use crate::{Api, worker};

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(name): Path<String>,
    author: Author,
    body: JsonBody<UnitUndoRequest>,
) -> Result<Json<UnitUndo>, ApiError> {
    let request = body.read().await?;
    let name = UnitName::parse(&name).map_err(|_| ApiError::no_such_unit())?;
    let (cluster, credentials) = (
        api.current_records().await?,
        api.latest_credentials().await?,
    );
    let asked = request.clone();
    let undo = worker::compute(move || {
        let history = history(&cluster, &name, asked.to.parse().ok());
        ServiceHistory {
            credentials,
            ..history
        }
        .undo(&name, &asked)
    });
    let Undo {
        mut response,
        files,
    } = undo.await?.map_err(|error| match error {
        UndoError::NoSuchUnit => ApiError::no_such_unit(),
        error => ApiError::conflict(error),
    })?;
    let mut units = api.query(|snapshot| changing(snapshot, files)).await?;
    // Write nothing if the latest change was refused or has been rolled back already. Otherwise
    // `apply || undo` would also take back the last good version.
    if response.withdrawn {
        return Ok(Json::of(&UnitUndo { units, ..response }));
    }
    let (judge, requests) = (judge.for_dry_run(request.dry_run), requests(&units)?);
    let findings = response.warnings.into_iter().map(Finding::from).collect();
    response.warnings = judge
        .verdict(judge.change_of(requests.clone()).await?, findings)
        .await?;
    if !request.dry_run {
        // a client that leaves must not end the request between two instances
        let written = uninterrupted(async move {
            write(&api, &mut units, requests, author)
                .await
                .map(|()| units)
        });
        units = written.await?;
    }
    Ok(Json::of(&UnitUndo { units, ..response }))
}

/// Collects the versions, the rollout and the deployments from which an undo chooses. `number` is
/// the deployment that the request names, if any.
fn history(cluster: &Cluster, name: &UnitName, number: Option<u64>) -> ServiceHistory {
    let file = |hash: &_| cluster.files.get(hash).map(|record| &*record.file);
    let units = cluster.units.values();
    let units = units.filter(|unit| is_undone_with(name, unit.name.as_str()));
    let with_files = |unit: &Unit| {
        let versions = versions(unit, file).into_iter();
        (
            unit.name.to_string(),
            versions
                .map(|(version, file)| (version, file.clone()))
                .collect(),
        )
    };
    let service = Rollout::service(name);
    let rollout = cluster.rollouts.get(&service);
    let mut history = ServiceHistory {
        units: units.map(with_files).collect(),
        rollout: rollout.map(|rollout| v2::Rollout::new(service.as_str(), rollout, |_| None)),
        ..ServiceHistory::default()
    };
    let set = cluster.units.get(name).and_then(|unit| unit.set.as_ref());
    if let Some((set, record)) = set.and_then(|set| cluster.sets.get_key_value(set)) {
        let describe = |deployment| unit_directory::describe(cluster, set, deployment);
        history.refused_at = record.refused.as_ref().map(|refused| refused.time);
        history.latest = record.latest().and_then(describe);
        if let Some(number) = number {
            history.requested = match record.get(number).and_then(describe) {
                Some(deployment) => RequestedDeployment::Found(deployment.into()),
                None => RequestedDeployment::Unavailable(NotKept(number).to_string()),
            };
        }
    }
    history
}

/// Selects the units that the undo changes: their present or upcoming file differs from the one in
/// `files`.
fn changing(snapshot: &mut Snapshot, files: Vec<(String, UnitFile)>) -> Vec<UndoneUnit> {
    let units = files.into_iter().filter_map(|(name, file)| {
        let before = unit_status(snapshot, &name);
        before.differs_from(&file).then(|| UndoneUnit {
            before,
            options: convert::options(&file),
            result: None,
        })
    });
    units.collect()
}

fn requests(units: &[UndoneUnit]) -> Result<Vec<UnitRequest>, RequestError> {
    let requests = units.iter().map(
        |UndoneUnit {
             before, options, ..
         }| {
            let unit = v1::Unit {
                name: before.name.clone(),
                desired_state: before.desired_state.to_string(),
                options: options.clone(),
                ..v1::Unit::default()
            };
            UnitRequest::new_v2(unit, None)
        },
    );
    requests.collect()
}

async fn write(
    api: &Api,
    units: &mut [UndoneUnit],
    requests: Vec<UnitRequest>,
    Author(author): Author,
) -> Result<(), ApiError> {
    let mode = WriteMode {
        author,
        rollout: true,
        start: false,
    };
    for (unit, result) in units
        .iter_mut()
        .zip(api.write_units(requests, &mode).await?)
    {
        unit.result = Some(put_result(unit.before.name.clone(), result));
    }
    Ok(())
}
