//! `GET /fleet/v2/revision`: tells a client whether anything has changed.

use std::sync::Arc;
use std::time::Duration;

use api_types::v2::Revision;
use axum::extract::State;
use axum::response::Response;
use tokio::time::timeout;

use crate::error::ApiError;
use crate::request::QueryParameters;
use crate::{Api, json};

/// How long a request waits for a change. Only its end reveals an outage of the store.
const MAX_WAIT: Duration = Duration::from_secs(5);

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    query: QueryParameters,
) -> Result<Response, ApiError> {
    let after = query.first("after").unwrap_or("0");
    let after: i64 = after
        .parse()
        .map_err(|_| ApiError::bad_request(format!("after must be a number, not {after:?}")))?;
    let mut mirror = api.mirror.get();
    let _ = timeout(MAX_WAIT, mirror.wait_for_revision(after.saturating_add(1))).await;
    let revision = api.query(|snapshot| snapshot.cluster().revision).await?;
    Ok(json::response(&Revision { revision }))
}
