//! `GET /fleet/v2/overrides`: the machines' own drop-ins that override the cluster's unit files, as
//! `systemctl edit` leaves them. The machines look for them for each request; nothing is stored.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use api_types::v2::{Override, Overrides};
use axum::extract::State;
use axum::http::Uri;
use futures_util::TryFutureExt;

use super::machines::address;
use crate::ask_machines::{Answer, Errors, ask_machines, selected_machines};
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
) -> Result<Json<Overrides>, ApiError> {
    let selection = Selection::parse(&query)?;
    let machines = selected_machines(&api, &selection, |_| true).await?;
    let own = find_here(&api, selection).map_err(|error| io::Error::other(error.message));
    let mut all: Overrides = ask_machines(&api, machines, &uri, own).await?;
    all.overrides
        .retain(|overridden| reach.contains(&overridden.unit));
    Ok(Json::of(&all))
}

impl Answer for Overrides {
    const ROUTE: &str = "overrides";
    type Item = Override;

    fn new(overrides: Vec<Override>, errors: Errors) -> Self {
        Overrides { overrides, errors }
    }

    fn into_parts(self) -> (Vec<Override>, Errors) {
        (self.overrides, self.errors)
    }

    fn machine_of(item: &Override) -> &str {
        &item.machine_id
    }
}

async fn find_here(api: &Api, selection: Selection) -> Result<Vec<Override>, ApiError> {
    let (machine, tools) = api.this_machine()?.clone();
    let machine_id = machine.to_string();
    // each `apply` asks, which must not make every machine mirror the cluster
    let failed = |error| ApiError::registry("reading the units of this machine", &error);
    let own = api
        .registry
        .machine_snapshot(&machine)
        .await
        .map_err(failed)?;
    let mut units = own.schedule.get(&machine).cloned().unwrap_or_default();
    units.retain(|name, _| !name.is_template() && selection.has_unit(name));
    let hashes = BTreeSet::from_iter(units.values().map(|assignment| assignment.hash));
    let files = api
        .registry
        .files(&Vec::from_iter(hashes))
        .await
        .map_err(failed)?;
    let primary_ip = address(&own, &machine);
    worker::measure(move || {
        let drop_ins = tools.drop_ins();
        let mut overrides = Vec::new();
        for (unit, assignment) in &units {
            let Some(file) = files.get(&assignment.hash) else {
                continue;
            };
            let found = drop_ins.overriding(unit, file).into_iter();
            overrides.extend(found.map(|(path, options)| Override {
                unit: unit.to_string(),
                machine_id: machine_id.clone(),
                primary_ip: primary_ip.clone(),
                path: path.display().to_string(),
                options,
            }));
        }
        overrides
    })
    .await
}
