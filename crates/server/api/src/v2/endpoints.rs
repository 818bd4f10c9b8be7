//! `GET /fleet/v2/endpoints`: the addresses and ports of running units (`Port=`).

use std::sync::Arc;

use api_types::v2::Endpoint;
use axum::extract::State;
use model::Cluster;
use model::endpoints::UnitCopy;

use super::target_groups::{self, TargetGroups};
use crate::Api;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::{Either, Json};
use crate::selection::Selection;

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Selection, param::Port, param::Format)>,
) -> Result<Either<Json<Vec<Endpoint>>, TargetGroups>, ApiError> {
    let selection = Selection::parse(&query)?;
    let is_for_prometheus = target_groups::are_requested(&query)?;
    let mut endpoints = api
        .query(move |snapshot| endpoints(snapshot.cluster(), &selection))
        .await?;
    endpoints.retain(|endpoint| reach.contains(endpoint.unit.as_str()));
    if let Some(port) = query.first(param::Port) {
        endpoints
            .retain(|endpoint| endpoint.port_name == port || port.parse() == Ok(endpoint.port));
    }
    if is_for_prometheus {
        return Ok(Either::Right(TargetGroups::of(endpoints)));
    }
    Ok(Either::Left(Json::of(&endpoints)))
}

fn endpoints(cluster: &Cluster, selection: &Selection) -> Vec<Endpoint> {
    let mut copies = cluster.copies();
    copies.retain(|copy| selection.has_unit(copy.unit) && selection.has_machine(&copy.machine.id));
    copies.iter().flat_map(UnitCopy::endpoints).collect()
}
