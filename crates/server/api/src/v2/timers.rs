//! `GET /fleet/v2/timers`: when timers elapse next. The machines ask their systemd for each request;
//! nothing is stored.

use std::io;
use std::sync::Arc;

use api_types::v2::{Timer, Timers};
use axum::extract::State;
use axum::http::Uri;
use unitfile::{UnitName, UnitType};

use crate::Api;
use crate::ask_machines::{Answer, Errors, ask_machines, selected_machines};
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::Json;
use crate::selection::Selection;

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<param::Selection>,
    uri: Uri,
) -> Result<Json<Timers>, ApiError> {
    let selection = Selection::parse(&query)?;
    let is_timer = |unit: &UnitName| unit.unit_type() == UnitType::Timer;
    let machines = selected_machines(&api, &selection, is_timer).await?;
    let mut all: Timers = ask_machines(&api, machines, &uri, list_here(&api, &selection)).await?;
    all.timers.retain(|timer| reach.contains(&timer.unit));
    Ok(Json::of(&all))
}

impl Answer for Timers {
    const ROUTE: &str = "timers";
    type Item = Timer;

    fn new(timers: Vec<Timer>, errors: Errors) -> Self {
        Timers { timers, errors }
    }

    fn into_parts(self) -> (Vec<Timer>, Errors) {
        (self.timers, self.errors)
    }

    fn machine_of(item: &Timer) -> &str {
        &item.machine_id
    }
}

/// Lists the selected timers of this machine. The machine's own are left out.
async fn list_here(api: &Api, selection: &Selection) -> io::Result<Vec<Timer>> {
    let (machine, tools) = api
        .this_machine()
        .map_err(|error| io::Error::other(error.message))?;
    let mut times = tools.next_elapses().await?;
    times.retain(|unit, _| api.unit_history.has_file(unit.as_str()) && selection.has_unit(unit));
    let timers = times.into_iter().map(|(unit, next)| Timer {
        next: next.as_millis().try_into().unwrap_or(u64::MAX),
        unit: unit.to_string(),
        machine_id: machine.to_string(),
    });
    Ok(timers.collect())
}
