//! `GET /fleet/v2/names/NAME`: the answer for a DNS name, and the reason for it.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;

use crate::error::ApiError;
use crate::{Api, json};

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    let resolution = api.query(move |it| model::names::explain(it.cluster(), &name));
    Ok(json::response(&resolution.await?))
}
