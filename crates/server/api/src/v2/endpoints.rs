//! `GET /fleet/v2/endpoints`: the addresses and ports of running units (`Port=`).

use std::sync::Arc;

use api_types::v2::Endpoint;
use axum::extract::State;
use axum::response::Response;
use model::Cluster;
use model::endpoints::UnitCopy;

use super::target_groups::{self, TargetGroup};
use crate::error::ApiError;
use crate::reach::Reach;
use crate::request::QueryParameters;
use crate::selection::Selection;
use crate::{Api, json};

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: QueryParameters,
) -> Result<Response, ApiError> {
    let selection = Selection::parse(&query)?;
    let is_for_prometheus = target_groups::are_requested(&query)?;
    let mut endpoints = api
        .query(move |it| endpoints(it.cluster(), &selection))
        .await?;
    endpoints.retain(|it| reach.contains(it.unit.as_str()));
    if let Some(port) = query.first("port") {
        endpoints.retain(|it| it.port_name == port || port.parse() == Ok(it.port));
    }
    if is_for_prometheus {
        return Ok(json::response(&Vec::from_iter(
            endpoints.into_iter().map(TargetGroup::from),
        )));
    }
    Ok(json::response(&endpoints))
}

fn endpoints(cluster: &Cluster, selection: &Selection) -> Vec<Endpoint> {
    let mut copies = cluster.copies();
    copies.retain(|copy| selection.has_unit(copy.unit) && selection.has_machine(&copy.machine.id));
    copies.iter().flat_map(UnitCopy::endpoints).collect()
}
