//! `GET /fleet/v2/revision`: tells a client whether anything has changed.

use std::sync::Arc;
use std::time::Duration;

use api_types::v2::Revision;
use axum::extract::State;
use tokio::time::timeout;

use crate::Api;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::response::Json;

/// How long a request waits for a change. Only its end reveals an outage of the store.
const MAX_WAIT: Duration = Duration::from_secs(5);

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    query: Query<param::After>,
) -> Result<Json<Revision>, ApiError> {
    let after = query.first(param::After).unwrap_or("0");
    let after: i64 = after
        .parse()
        .map_err(|_| ApiError::bad_request(format!("after must be a number, not {after:?}")))?;
    let _ = timeout(
        MAX_WAIT,
        api.feed().wait_for_revision(after.saturating_add(1)),
    )
    .await;
    let revision = api.recent_feed().await?.cluster().revision;
    Ok(Json::of(&Revision { revision }))
}
