//! `/fleet/v2/cluster/strict`: whether the cluster refuses warnings about lost or exposed data.

use std::sync::Arc;

use api_types::warning::Strictness;
use axum::extract::State;

use crate::Api;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::{Json, NoContent};

pub(crate) async fn get(State(api): State<Arc<Api>>) -> Result<Json<Strictness>, ApiError> {
    let strict = api.is_strict().await?;
    Ok(Json::of(&Strictness { strict }))
}

pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    body: JsonBody<Strictness>,
) -> Result<NoContent, ApiError> {
    let Strictness { strict } = body.read_small().await?;
    let written = api.registry.set_strict(strict).await;
    written.map_err(|error| ApiError::registry("setting the strictness", &error))?;
    Ok(NoContent)
}

impl Api {
    /// Reads whether the cluster is strict.
    pub(crate) async fn is_strict(&self) -> Result<bool, ApiError> {
        let read = self.wait_for(self.registry.is_strict()).await?;
        read.map_err(|error| ApiError::registry("reading the strictness", &error))
    }
}
