//! `/fleet/v2/rebalance?max=N`: the moves that spread the load evenly. `GET` only plans them, and `POST`
//! has the leader make them.

use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v2::{self, PlannedMove};
use axum::extract::State;
use model::operation::{Action, Kind, Operation, REBALANCE, Step};
use model::{Cluster, MachineId, Progress};
use records::RecordKind;
use scheduler::Rebalance;
use unitfile::UnitName;

use super::operations;
use crate::Api;
use crate::author::Author;
use crate::clock;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::query::{Parameters, Query, param};
use crate::response::Json;
use crate::worker;

/// A unit, the machine that it leaves, and the machine that it goes to.
type Move = (UnitName, MachineId, MachineId);

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    query: Query<param::Max>,
) -> Result<Json<v2::Rebalance>, ApiError> {
    Ok(Json::of(&describe(&plan(&api, &query).await?)))
}

/// Begins a rebalance. If one is running, it returns that one with its remaining moves: two
/// rebalances would move more than one unit at a time.
pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    judge: Judge,
    query: Query<param::Max>,
    author: Author,
) -> Result<Json<v2::Rebalancing>, ApiError> {
    let kinds = [RecordKind::Operations, RecordKind::Targets];
    loop {
        let cluster = api.read_records(&kinds).await?;
        let mut plan = plan(&api, &query).await?;
        let running = cluster
            .operation(REBALANCE)
            .filter(|operation| operation.is_running())
            .cloned();
        let joined = running.is_some();
        let mut operation = running.unwrap_or_else(|| new_operation(&plan, &author));
        if joined {
            plan.moves = remaining_moves(&operation, &cluster);
        }
        let moves = plan
            .moves
            .iter()
            .map(|(unit, _, to)| Edit::Move(unit.clone(), to.clone()));
        judge.admit(Change::of(moves)).await?;
        if !joined {
            let added = api.registry.add_operation(&mut operation, &cluster).await;
            let is_recorded = added.map_err(|error| operations::not_recorded(&error))?;
            if !is_recorded {
                // another request has recorded an operation first
                continue;
            }
        }
        return Ok(Json::of(&v2::Rebalancing {
            plan: describe(&plan),
            operation: (&operation).into(),
            joined,
        }));
    }
}

fn new_operation(plan: &Rebalance, author: &Author) -> Operation {
    let step = |(unit, _, to): &Move| Step {
        machine: Some(to.clone()),
        ..Step::new(unit.clone(), Action::Move)
    };
    let steps = plan.moves.iter().map(step).collect();
    let now = clock::unix_time();
    Operation::new(Kind::Rebalance, REBALANCE, &author.0, steps, now)
}

/// The moves that a running rebalance has not begun.
fn remaining_moves(operation: &Operation, cluster: &Cluster) -> Vec<Move> {
    let steps = operation.steps.iter();
    let waiting = steps.filter(|step| step.progress == Progress::Waiting);
    let moves = waiting.filter_map(|step| {
        let from = cluster.targets.get(&step.unit)?.clone();
        Some((step.unit.clone(), from, step.machine.clone()?))
    });
    moves.collect()
}

async fn plan(api: &Api, query: &Query<impl Parameters>) -> Result<Rebalance, ApiError> {
    let max_moves = query.first(param::Max).map_or(Ok(usize::MAX), |max| {
        max.parse()
            .map_err(|_| ApiError::bad_request(format!("max must be a number, not {max:?}")))
    })?;
    api.recheck_needs().await;
    let (cluster, context) = api.planner_input().await?;
    worker::plan(move || scheduler::rebalance(&cluster, max_moves, &context)).await
}

fn describe(plan: &Rebalance) -> v2::Rebalance {
    let moves = plan.moves.iter().map(|(unit, from, to)| PlannedMove {
        unit: unit.to_string(),
        from: from.to_string(),
        to: to.to_string(),
        reason: String::new(),
    });
    v2::Rebalance {
        moves: moves.collect(),
        load_before: plan.before,
        load_after: plan.after,
    }
}
