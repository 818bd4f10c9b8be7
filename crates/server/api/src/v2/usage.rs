//! `GET /fleet/v2/usage`: memory and processor time of units. The machines measure them for each
//! request; nothing is stored.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use api_types::v2::{UnitUsage, Usage};
use axum::extract::State;
use axum::http::Uri;
use model::{Cluster, MachineId};
use unitfile::UnitName;

use crate::ask_machines::{Answer, Errors, ask_machines};
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::response::Json;
use crate::selection::Selection;
use crate::{Api, worker};

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<param::Selection>,
    uri: Uri,
) -> Result<Json<Usage>, ApiError> {
    let selection = Selection::parse(&query)?;
    let machines = if let Some(machine) = &selection.machine {
        BTreeSet::from([machine.clone()])
    } else {
        let units = selection.clone();
        api.query(move |snapshot| machines_of(snapshot.cluster(), &units))
            .await?
    };
    let mut usage: Usage = ask_machines(&api, machines, &uri, measure(&api, selection)).await?;
    usage.units.retain(|usage| reach.contains(&usage.unit));
    Ok(Json::of(&usage))
}

impl Answer for Usage {
    const ROUTE: &str = "usage";
    type Item = UnitUsage;

    fn new(units: Vec<UnitUsage>, errors: Errors) -> Self {
        Usage { units, errors }
    }

    fn into_parts(self) -> (Vec<UnitUsage>, Errors) {
        (self.units, self.errors)
    }

    fn machine_of(item: &UnitUsage) -> &str {
        &item.machine_id
    }
}

/// Returns the machines on which selected units are up.
fn machines_of(cluster: &Cluster, selection: &Selection) -> BTreeSet<MachineId> {
    let units = cluster
        .unit_states
        .iter()
        .filter(|(unit, _)| selection.has_unit(unit));
    let states = units.flat_map(|(_, states)| states);
    let up = states.filter(|(_, state)| state.occupies_machine());
    up.map(|(machine, _)| machine.clone()).collect()
}

/// Measures the selected units on this machine. The machine's own units are left out.
pub(crate) async fn measure(api: &Api, selection: Selection) -> io::Result<Vec<UnitUsage>> {
    let failed = |error: ApiError| io::Error::other(error.message);
    let (machine, tools) = api.this_machine().map_err(failed)?.clone();
    let history = api.unit_history.clone();
    let is_selected = move |name: &str| {
        history.has_file(name) && UnitName::parse(name).is_ok_and(|unit| selection.has_unit(&unit))
    };
    let usage = worker::measure(move || tools.usage(is_selected)).await;
    let units = usage
        .map_err(failed)??
        .into_iter()
        .map(|(unit, usage)| UnitUsage {
            unit,
            machine_id: machine.to_string(),
            memory_bytes: usage.memory_bytes,
            cpu_microseconds: usage.cpu_microseconds,
        });
    Ok(units.collect())
}
