//! `POST /fleet/v2/cluster/reports`: this machine's report, for the member that collects all reports.

use std::sync::Arc;

use api_types::v2::ReportRequest;
use axum::extract::State;

use crate::Api;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::{Json, Opaque};

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    body: JsonBody<ReportRequest>,
) -> Result<Json<Opaque>, ApiError> {
    let request = body.read_small().await?;
    Ok(Json::of(&api.cluster()?.report(&request).await).opaque())
}
