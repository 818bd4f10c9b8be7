//! `GET /fleet/v2/rebalance?max=N`: the moves that would spread the load evenly. Nothing is moved.

use std::sync::Arc;

use api_types::v2::{self, PlannedMove};
use axum::extract::State;
use axum::response::Response;

use crate::Api;
use crate::error::ApiError;
use crate::json;
use crate::request::QueryParameters;
use crate::worker;

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    query: QueryParameters,
) -> Result<Response, ApiError> {
    let max_moves = query.first("max").map_or(Ok(usize::MAX), |max| {
        max.parse()
            .map_err(|_| ApiError::bad_request(format!("max must be a number, not {max:?}")))
    })?;
    let (cluster, context) = api.planner_input().await?;
    let plan = worker::plan(move || scheduler::rebalance(&cluster, max_moves, &context)).await?;
    let moves = plan.moves.into_iter().map(|(unit, from, to)| PlannedMove {
        unit: unit.to_string(),
        from: from.to_string(),
        to: to.to_string(),
        reason: String::new(),
    });
    Ok(json::response(&v2::Rebalance {
        moves: moves.collect(),
        load_before: plan.before,
        load_after: plan.after,
    }))
}
