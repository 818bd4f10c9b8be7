//! `GET /fleet/v2/rollouts`: the latest rollout of each service. With `follow=1`, the response
//! continues with one line for every change.

use std::collections::BTreeMap;
use std::ops::ControlFlow::Continue;
use std::sync::Arc;

use api_types::v2::Rollout;
use axum::extract::State;
use axum::response::Response;
use model::Cluster;
use records::RecordKind;

use super::stream::follow;
use crate::Api;
use crate::error::ApiError;
use crate::json;
use crate::reach::Reach;
use crate::request::QueryParameters;

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: QueryParameters,
) -> Result<Response, ApiError> {
    let services: Arc<[String]> = query
        .iter()
        .filter(|(name, _)| name == "service")
        .map(|(_, service)| service.clone())
        .collect();
    let cluster = api
        .read_records(&[RecordKind::Rollouts, RecordKind::Targets])
        .await?;
    if !query.is_on("follow") {
        return Ok(json::response(&select(&cluster, &services, &reach)));
    }

    // the mirror may be behind: a client that has just requested a rollout must not see an older one
    let revision = cluster.rollouts.values().map(|it| it.revision).max();
    let mut sent = BTreeMap::new();
    Ok(follow(&api, revision.unwrap_or(0), move |snapshot| {
        let mut changed = select(snapshot.cluster(), &services, &reach);
        changed.retain(|it| sent.get(&it.service) != Some(it));
        let lines = json::encode_lines(changed.iter());
        sent.extend(changed.into_iter().map(|it| (it.service.clone(), it)));
        Continue(lines)
    }))
}

/// The rollouts of these services, or of all if there are none.
fn select(cluster: &Cluster, services: &[String], reach: &Reach) -> Vec<Rollout> {
    let is_selected = |service: &str| services.is_empty() || services.iter().any(|s| s == service);
    let selected = cluster
        .rollouts
        .iter()
        .filter(|(service, _)| is_selected(service.as_str()) && reach.contains(service.as_str()));
    selected
        .map(|(service, it)| {
            Rollout::new(service.as_str(), it, |unit: &str| cluster.targets.get(unit))
        })
        .collect()
}
