//! `/fleet/v1/state`: what systemd reports about the units.

use std::sync::Arc;

use api_types::v1;
use axum::extract::{Path, State};
use records::RecordKind;
use unitfile::UnitName;

use super::convert;
use crate::Api;
use crate::error::ApiError;
use crate::page_cache::Connection;
use crate::page_token::PageToken;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::Json;

/// `GET /fleet/v1/state?machineID=ID&unitName=NAME`
pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    connection: Connection,
    reach: Reach,
    query: Query<(param::Page, param::MachineId, param::UnitName)>,
) -> Result<Json<v1::UnitStatePage>, ApiError> {
    let page =
        PageToken::from_query(query.pairs(), api.page_size).map_err(ApiError::bad_request)?;
    let (machine, unit) = (query.first(param::MachineId), query.first(param::UnitName));
    let filter = format!("{machine:?} {unit:?} {reach:?}");
    let read = async {
        let mut states = api
            .list(&[RecordKind::States], convert::unit_states)
            .await?;
        states.retain(|state| {
            machine.is_none_or(|machine| state.machine_id == machine)
                && unit.is_none_or(|unit| state.name == unit)
                && reach.contains(&state.name)
        });
        Ok(states)
    };
    let (states, next_page_token) = api.state_pages.page(connection, page, filter, read).await?;
    Ok(Json::of(&v1::UnitStatePage {
        next_page_token,
        states,
    }))
}

/// `GET /fleet/v1/state/NAME`: the unit's state on its machine, or else on any machine that has it.
///
/// A unit without a state gets an empty one instead of a 404, on which clients of fleet 1.0 crash.
pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<Json<v1::UnitState>, ApiError> {
    let not_found = || ApiError::not_found("unit state does not exist");
    let name = UnitName::parse(&name).map_err(|_| not_found())?;
    let cluster = api.read_units(std::slice::from_ref(&name)).await?.cluster;
    if let Some(states) = cluster.unit_states.get(&name) {
        let target = cluster.targets.get(&name);
        let state_on_target = target.and_then(|machine| Some((machine, states.get(machine)?)));
        if let Some((machine, state)) = state_on_target.or_else(|| states.iter().next()) {
            return Ok(Json::of(&convert::unit_state(&name, machine, state)));
        }
    }
    if !cluster.units.contains_key(&name) {
        return Err(not_found());
    }
    Ok(Json::of(&v1::UnitState {
        name: name.to_string(),
        ..v1::UnitState::default()
    }))
}
