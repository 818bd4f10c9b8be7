//! `GET /fleet/v2/runs`: the last runs of jobs, latest first.

use std::cmp::Reverse;
use std::sync::Arc;

use api_types::v2::UnitRun;
use axum::extract::State;
use model::run::MAX_RUNS;

use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::Json;
use crate::selection::Selection;
use crate::{Api, jobs};

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Selection, param::Limit)>,
) -> Result<Json<Vec<UnitRun>>, ApiError> {
    let limit = query
        .first(param::Limit)
        .map_or(Ok(MAX_RUNS), parse_limit)?;
    let mut runs = Vec::new();
    for history in jobs::histories(&api, Selection::parse(&query)?).await? {
        let latest = history.runs.into_iter().take(limit);
        runs.extend(latest.map(|(machine, run)| UnitRun {
            unit: history.unit.to_string(),
            machine_id: machine.to_string(),
            run,
        }));
    }
    runs.retain(|row| reach.contains(&row.unit));
    runs.sort_by_key(|row| Reverse(row.run.started));
    Ok(Json::of(&runs))
}

fn parse_limit(text: &str) -> Result<usize, ApiError> {
    let limit = text
        .parse()
        .ok()
        .filter(|limit| (1..=MAX_RUNS).contains(limit));
    limit.ok_or_else(|| {
        ApiError::bad_request(format!("invalid limit {text:?}: expected 1 to {MAX_RUNS}"))
    })
}
