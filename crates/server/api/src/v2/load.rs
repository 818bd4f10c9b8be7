//! `GET /fleet/v2/load`: how busy machines and units are, and have been. Each machine measures itself,
//! and keeps its history in memory; nothing is stored.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use api_types::v2::{Load, MachineLoad, UnitLoad};
use axum::extract::State;
use axum::http::Uri;
use meter::{Meter, RECORD_INTERVAL};
use model::MachineId;
use tokio::time::{Instant, sleep};
use unitfile::UnitName;

use crate::ask_machines::{Answer, Errors, ask_machines, selected_machines};
use crate::context::shared_answers::shared_for;
use crate::error::ApiError;
use crate::query::{Parameters, Query, param};
use crate::reach::Reach;
use crate::response::Json;
use crate::selection::Selection;
use crate::{Api, clock, worker};

/// How many machines are asked for their history.
const HISTORY_MACHINES: usize = 8;
/// The maximum number of units whose history one machine sends.
const HISTORY_UNITS: usize = 10;

/// How much a request asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    /// The machines, and only the units that are at their memory limit.
    Summary,
    Current,
    /// Also the history of the selected units, or of the machines if no unit is selected.
    History,
}

impl View {
    fn parse(query: &Query<impl Parameters>) -> Result<Self, ApiError> {
        match query.first(param::View) {
            Some("summary") => Ok(View::Summary),
            Some("current") | None => Ok(View::Current),
            Some("history") => Ok(View::History),
            Some(other) => Err(ApiError::bad_request(format!(
                "invalid view {other:?}: expected summary, current or history"
            ))),
        }
    }
}

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Selection, param::View)>,
    uri: Uri,
) -> Result<Json<Load>, ApiError> {
    let (selection, view) = (Selection::parse(&query)?, View::parse(&query)?);
    let ask = async {
        let machines = machines(&api, &selection, view).await?;
        let own = measure_here(&api, selection.clone(), view);
        ask_machines::<Load>(&api, machines, &uri, own).await
    };
    if view != View::Summary || !selection.is_everything() {
        return Ok(respond(ask.await?, &reach));
    }
    // the summary of the whole cluster is cached, and concurrent requests wait for one measurement
    let mut cached = api.load.summary.lock().await;
    if let Some((measured, load)) = &*cached
        && measured.elapsed() < summary_lifetime(load)
    {
        return Ok(respond(load.clone(), &reach));
    }
    let load = ask.await?;
    *cached = Some((Instant::now(), load.clone()));
    Ok(respond(load, &reach))
}

/// How long a summary is used again. Each open web UI asks for it at every change of the cluster.
fn summary_lifetime(summary: &Load) -> Duration {
    // a summary lists only the units that are at their memory limit
    let has_unit_at_limit = summary.units().next().is_some();
    let has_full_disk = summary.nearly_full_disks().next().is_some();
    let is_all_well = summary.errors.is_empty() && !has_full_disk && !has_unit_at_limit;
    shared_for(summary.machines.len(), is_all_well)
}

/// Leaves out the units and volumes outside of `reach`, the namespaces that the user may see.
fn respond(mut load: Load, reach: &Reach) -> Json<Load> {
    for machine in &mut load.machines {
        machine.units.retain(|load| reach.contains(&load.unit));
        machine.disks.retain(|disk| {
            disk.volume
                .as_ref()
                .is_none_or(|name| name.split(['/', ':']).any(|part| reach.contains(part)))
        });
    }
    Json::of(&load)
}

impl Answer for Load {
    const ROUTE: &str = "load";
    type Item = MachineLoad;

    fn new(machines: Vec<MachineLoad>, errors: Errors) -> Self {
        Load { machines, errors }
    }

    fn into_parts(self) -> (Vec<MachineLoad>, Errors) {
        (self.machines, self.errors)
    }

    fn machine_of(item: &MachineLoad) -> &str {
        &item.machine_id
    }
}

/// Returns the machines to ask. Without a selection, these include the machines that have no units.
async fn machines(
    api: &Api,
    selection: &Selection,
    view: View,
) -> Result<BTreeSet<MachineId>, ApiError> {
    let machines = if selection.machine.is_none() && selection.has_all_units() {
        api.query(|snapshot| snapshot.cluster().machines.keys().cloned().collect())
            .await?
    } else {
        selected_machines(api, selection, |unit| !unit.is_template()).await?
    };
    if view == View::History {
        return Ok(machines.into_iter().take(HISTORY_MACHINES).collect());
    }
    Ok(machines)
}

async fn measure_here(api: &Api, selection: Selection, view: View) -> io::Result<Vec<MachineLoad>> {
    api.measure(move |meter, mut load| {
        let is_selected =
            |name: &str| UnitName::parse(name).is_ok_and(|unit| selection.has_unit(&unit));
        load.units.retain(|load| is_selected(&load.unit));
        match view {
            View::Summary => load.units.retain(UnitLoad::is_at_memory_limit),
            View::Current => {}
            View::History if selection.has_all_units() => meter.add_machine_history(&mut load),
            View::History => meter.add_unit_history(&mut load, HISTORY_UNITS),
        }
        vec![load]
    })
    .await
}

impl Api {
    /// Keeps the history of this machine's load.
    #[boxed::future]
    pub async fn record_load(self) -> Result<(), Infallible> {
        loop {
            let record = self.measure(|meter, _| meter.record(clock::unix_time().as_secs()));
            if let Err(error) = record.await {
                tracing::debug!(%error, "measuring the load failed");
            }
            sleep(RECORD_INTERVAL).await;
        }
    }

    /// Measures this machine and the cluster's units on it, and passes the result to `then`.
    async fn measure<T: Send + 'static>(
        &self,
        then: impl FnOnce(&mut Meter, MachineLoad) -> T + Send + 'static,
    ) -> io::Result<T> {
        let failed = |error: ApiError| io::Error::other(error.message);
        let (machine, tools) = self.this_machine().map_err(failed)?.clone();
        let (state, units) = (self.load.clone(), self.unit_history.clone());
        let result = worker::measure(move || {
            let mut meter = state.meter.lock().unwrap_or_else(PoisonError::into_inner);
            let mut load = meter.measure(&tools, |name| units.has_file(name))?;
            load.machine_id = machine.to_string();
            Ok(then(&mut meter, load))
        });
        result.await.map_err(failed)?
    }
}
