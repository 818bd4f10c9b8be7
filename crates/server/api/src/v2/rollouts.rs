//! `GET /fleet/v2/rollouts`: the latest rollout of each service. With `follow=1`, the response
//! continues with one line for every change.

use std::collections::BTreeMap;
use std::ops::ControlFlow::Continue;
use std::sync::Arc;

use api_types::v2::Rollout;
use axum::extract::State;
use model::Cluster;
use records::RecordKind;

use super::stream::follow;
use crate::Api;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::{Either, Encoded, Json, Lines};

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Service, param::Follow)>,
) -> Result<Either<Json<Vec<Rollout>>, Lines<Rollout>>, ApiError> {
    let services: Arc<[String]> = query.all(param::Service).map(str::to_owned).collect();
    let cluster = api
        .read_records(&[RecordKind::Rollouts, RecordKind::Targets])
        .await?;
    if !query.is_on(param::Follow) {
        return Ok(Either::Left(Json::of(&select(&cluster, &services, &reach))));
    }

    // the mirror may be behind: a client that has just requested a rollout must not see an older one
    let revision = cluster
        .rollouts
        .values()
        .map(|rollout| rollout.revision)
        .max();
    let mut sent = BTreeMap::new();
    Ok(Either::Right(follow(
        &api,
        revision.unwrap_or(0),
        move |snapshot| {
            let mut changed = select(snapshot.cluster(), &services, &reach);
            changed.retain(|rollout| sent.get(&rollout.service) != Some(rollout));
            let lines = Encoded::of(changed.iter());
            sent.extend(
                changed
                    .into_iter()
                    .map(|rollout| (rollout.service.clone(), rollout)),
            );
            Continue(lines)
        },
    )))
}

/// The rollouts of these services, or of all if there are none.
fn select(cluster: &Cluster, services: &[String], reach: &Reach) -> Vec<Rollout> {
    let is_selected = |service: &str| services.is_empty() || services.iter().any(|s| s == service);
    let selected = cluster
        .rollouts
        .iter()
        .filter(|(service, _)| is_selected(service.as_str()) && reach.contains(service.as_str()));
    selected
        .map(|(service, rollout)| {
            Rollout::new(service.as_str(), rollout, |unit: &str| {
                cluster.targets.get(unit)
            })
        })
        .collect()
}
