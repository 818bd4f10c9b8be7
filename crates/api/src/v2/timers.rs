//! `GET /fleet/v2/timers`: when timers elapse next. The machines ask their systemd for each request;
//! nothing is stored.

use std::io;
use std::sync::Arc;

use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use fleet::v2::{Timer, Timers};
use unitfile::{UnitName, UnitType};

use crate::ask_machines::{ask_machines, selected_machines};
use crate::error::ApiError;
use crate::request::QueryParameters;
use crate::selection::Selection;
use crate::{Api, json};

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    query: QueryParameters,
    uri: Uri,
) -> Result<Response, ApiError> {
    let selection = Selection::parse(&query)?;
    let (this_machine, _) = api.this_machine()?;
    let is_timer = |unit: &UnitName| unit.unit_type() == UnitType::Timer;
    let mut machines = selected_machines(&api, &selection, is_timer).await?;
    let is_selected = machines.remove(this_machine);
    let query = uri.query().unwrap_or_default();
    let mut answers = ask_machines(&api, machines, "timers", query).await;
    if is_selected {
        answers.insert(this_machine.clone(), list_here(&api, &selection).await);
    }
    let mut all = Timers::default();
    for (machine, answer) in answers {
        match answer {
            Ok(Timers {
                mut timers,
                mut errors,
            }) => {
                // a machine answers only for itself
                timers.retain(|it| it.machine_id == machine.as_str());
                all.timers.extend(timers);
                all.errors.extend(errors.remove_entry(machine.as_str()));
            }
            Err(error) => drop(all.errors.insert(machine.to_string(), error.to_string())),
        }
    }
    all.timers.sort();
    Ok(json::response(&all))
}

/// Lists the selected timers of this machine. The machine's own are left out.
async fn list_here(api: &Api, selection: &Selection) -> io::Result<Timers> {
    let (machine, tools) = api
        .this_machine()
        .map_err(|it| io::Error::other(it.message))?;
    let mut times = tools.next_elapses().await?;
    times.retain(|unit, _| api.unit_history.has_file(unit.as_str()) && selection.has_unit(unit));
    let timers = times.into_iter().map(|(unit, next)| Timer {
        next: next.as_millis().try_into().unwrap_or(u64::MAX),
        unit: unit.to_string(),
        machine_id: machine.to_string(),
    });
    Ok(Timers {
        timers: timers.collect(),
        ..Timers::default()
    })
}
