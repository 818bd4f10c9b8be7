//! `/fleet/v2/cluster/alarms`: the webhook that gets the cluster's problems.

use std::sync::Arc;

use api_types::v2::{AlarmStatus, AlarmTarget};
use axum::extract::State;

use crate::Api;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::{Json, NoContent, Opaque};

pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Json<AlarmStatus>, ApiError> {
    let found = alarms::read(&api.vault()?).await.map_err(ApiError::vault)?;
    let (_, status) = found.unwrap_or_default();
    Ok(Json::of(&status))
}

pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    body: JsonBody<AlarmTarget>,
) -> Result<NoContent, ApiError> {
    let (vault, target): (_, AlarmTarget) = (api.vault()?, body.read_small().await?);
    alarms::test(&target).await.map_err(ApiError::conflict)?;
    alarms::set(&vault, Some(target))
        .await
        .map_err(ApiError::vault)?;
    Ok(NoContent)
}

pub(crate) async fn delete(State(api): State<Arc<Api>>) -> Result<NoContent, ApiError> {
    alarms::set(&api.vault()?, None)
        .await
        .map_err(ApiError::vault)?;
    Ok(NoContent)
}

pub(crate) async fn test(State(api): State<Arc<Api>>) -> Result<NoContent, ApiError> {
    alarms::test(&target(&api).await?)
        .await
        .map_err(ApiError::conflict)?;
    Ok(NoContent)
}

pub(crate) async fn relay(
    State(api): State<Arc<Api>>,
    body: JsonBody<Opaque>,
) -> Result<Json<Opaque>, ApiError> {
    let delivery: alarms::Delivery = body.read_as().await?;
    let answer = delivery.send(&target(&api).await?).await;
    Ok(Json::of(&answer.map_err(ApiError::conflict)?).opaque())
}

async fn target(api: &Api) -> Result<AlarmTarget, ApiError> {
    let found = alarms::read(&api.vault()?).await.map_err(ApiError::vault)?;
    let (target, _) = found.ok_or_else(|| ApiError::conflict("the cluster has no webhook"))?;
    Ok(target)
}

/// Why the latest message has not arrived.
pub(super) async fn failure(api: &Api) -> Option<String> {
    let (_, status) = alarms::read(&api.vault().ok()?).await.ok()??;
    Some(status.failure).filter(|failure| !failure.is_empty())
}
