//! `/fleet/v1/units`: the units and their desired states.
//!
//! `fleetctl restart` of fleet 1.0 sets a unit to `loaded`, and then hangs unless a poll still
//! shows it as `launched`. So `put` notes such a stop in `restart_compat`, and the next `get` of
//! such a client reports the old state.

use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v1;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use model::{Cluster, DesiredState};
use records::RecordKind;
use unitfile::UnitName;

use super::convert;
use crate::Api;
use crate::author::Author;
use crate::context::restart_compat;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::page_cache::Connection;
use crate::page_token::PageToken;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Created, Either, Json, NoContent};
use crate::rules::{UnitRequest, WriteMode};

/// `GET /fleet/v1/units`
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    connection: Connection,
    reach: Reach,
    query: Query<param::Page>,
) -> Result<Json<v1::UnitPage>, ApiError> {
    let page =
        PageToken::from_query(query.pairs(), api.page_size).map_err(ApiError::bad_request)?;
    let read = api.list(
        &[
            RecordKind::Units,
            RecordKind::Files,
            RecordKind::Targets,
            RecordKind::States,
            RecordKind::Machines,
        ],
        convert::units,
    );
    let read = Box::pin(async {
        let mut units = read.await?;
        units.retain(|unit| reach.contains(&unit.name) || is_common_network(unit));
        Ok(units)
    });
    let (units, next_page_token) = api
        .unit_pages
        .page(connection, page, format!("{reach:?}"), read)
        .await?;
    Ok(Json::of(&v1::UnitPage {
        next_page_token,
        units,
    }))
}

/// Whether a unit is a `.network` Quadlet outside of all namespaces. Even users who are limited to
/// a namespace see it, because fleetctl needs its file to let their containers join it.
fn is_common_network(unit: &v1::Unit) -> bool {
    let mut options = unit.options.iter();
    model::Namespace::of_name(&unit.name).is_none()
        && options.any(|option| {
            option.name == model::requirements::QUADLET && option.value.ends_with(".network")
        })
}

/// `GET /fleet/v1/units/NAME`
pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<v1::Unit>, ApiError> {
    let name = parse_name(&name)?;
    let cluster = api.read_unit(&name).await?;
    let record = cluster
        .units
        .get(&name)
        .ok_or_else(ApiError::no_such_unit)?;
    let mut unit = convert::unit(&cluster, record);
    if restart_compat::is_affected(&headers) && api.restart_compat.reports_launched(&name) {
        unit.current_state = DesiredState::Launched.to_string();
    }
    Ok(Json::of(&unit))
}

/// `PUT /fleet/v1/units/NAME` creates or replaces a unit, or changes its desired state.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(name): Path<String>,
    headers: HeaderMap,
    author: Author,
    body: JsonBody<v1::Unit>,
) -> Result<Either<Created, NoContent>, ApiError> {
    check_content_type(&headers)?;
    let unit = body.read_leniently().await?;
    let requests_loaded = unit.desired_state == DesiredState::Loaded.as_str();
    let request = UnitRequest::new(&name, unit)?;
    judge
        .admit(judge.change_of(vec![request.clone()]).await?)
        .await?;
    let name = request.name.clone();
    let may_be_restart =
        requests_loaded && restart_compat::is_affected(&headers) && api.is_launched(&name).await?;
    let mode = WriteMode {
        author: author.0,
        rollout: false,
        start: false,
    };
    let results = api.write_units(vec![request], &mode).await?;
    let accepted = results
        .into_iter()
        .next()
        .unwrap_or_else(|| Err(ApiError::no_such_unit()))?;
    if may_be_restart {
        api.restart_compat.unit_stopped(name);
    } else {
        api.restart_compat.forget(&name);
    }
    Ok(match accepted.status {
        StatusCode::CREATED => Either::Left(Created),
        _ => Either::Right(NoContent),
    })
}

/// `DELETE /fleet/v1/units/NAME` destroys a unit, including one that runs without a record.
pub(crate) async fn delete(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(name): Path<String>,
) -> Result<NoContent, ApiError> {
    let name = parse_name(&name)?;
    let change = Change::of([Edit::Destroy(name.clone())]);
    // Give fleetctl no warnings here: it sends a request for each unit, and may destroy the units
    // that need this one next.
    if judge.is_fleetctl {
        judge.admit_part(change).await?;
    } else {
        judge.admit(change).await?;
    }
    api.restart_compat.forget(&name);
    let destroyed = match api.registry.destroy_unit(&name).await {
        Ok(false) => api.registry.destroy_copies(&[name]).await,
        result => result,
    };
    match destroyed {
        Ok(true) => Ok(NoContent),
        Ok(false) => Err(ApiError::no_such_unit()),
        Err(error) => Err(ApiError::registry("destroying a unit", &error)),
    }
}

impl Api {
    /// Reads the records that the unit's current state depends on.
    async fn read_unit(&self, name: &UnitName) -> Result<Cluster, ApiError> {
        let mut cluster = self.read_units(std::slice::from_ref(name)).await?.cluster;
        let unit = cluster.units.get(name);
        let needs_machine = unit.is_some_and(|unit| unit.desired != DesiredState::Inactive);
        if needs_machine && !cluster.targets.contains_key(name) {
            // the unit has no machine, and its state depends on whether a machine has refused it
            cluster.machines = self.read_records(&[RecordKind::Machines]).await?.machines;
        }
        Ok(cluster)
    }

    async fn is_launched(&self, unit: &UnitName) -> Result<bool, ApiError> {
        let cluster = self.read_unit(unit).await?;
        let record = cluster.units.get(unit);
        Ok(record
            .is_some_and(|unit| convert::current_state(&cluster, unit) == DesiredState::Launched))
    }
}

/// Answers 404 for invalid names, as fleet 1.0 does.
fn parse_name(name: &str) -> Result<UnitName, ApiError> {
    UnitName::parse(name).map_err(|_| ApiError::no_such_unit())
}

/// Requires exactly one `Content-Type`, `application/json` with any parameters.
fn check_content_type(headers: &HeaderMap) -> Result<(), ApiError> {
    let unsupported = |message: &str| ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message);
    let types: Vec<_> = headers.get_all(header::CONTENT_TYPE).iter().collect();
    let [content_type] = types[..] else {
        let message = format!("expected 1 Content-Type, got {}", types.len());
        return Err(unsupported(&message));
    };
    let media_type = content_type.to_str().unwrap_or_default().split(';').next();
    if media_type.map(str::trim) == Some("application/json") {
        return Ok(());
    }
    Err(unsupported(
        "only acceptable Content-Type is application/json",
    ))
}
