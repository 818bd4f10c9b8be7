//! `GET /fleet/v2/overrides`: the machines' own drop-ins that override the cluster's unit files, as
//! `systemctl edit` leaves them. The machines look for them for each request; nothing is stored.

use std::sync::Arc;

use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use fleet::MachineId;
use fleet::v2::{Override, Overrides};
use unitfile::UnitName;

use super::machines::address;
use crate::ask_machines::{ask_machines, selected_machines};
use crate::error::ApiError;
use crate::request::QueryParameters;
use crate::selection::Selection;
use crate::{Api, json, worker};

pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    query: QueryParameters,
    uri: Uri,
) -> Result<Response, ApiError> {
    let selection = Selection::parse(&query)?;
    let (this_machine, _) = api.this_machine()?;
    let mut machines = selected_machines(&api, &selection, |_| true).await?;
    let mut all = Overrides::default();
    if machines.remove(this_machine) {
        all.overrides = find_here(&api, this_machine.clone(), selection).await?;
    }
    let query = uri.query().unwrap_or_default();
    for (machine, answer) in ask_machines::<Overrides>(&api, machines, "overrides", query).await {
        match answer {
            Ok(Overrides { mut overrides, .. }) => {
                // a machine answers only for itself
                overrides.retain(|it| it.machine_id == machine.as_str());
                all.overrides.extend(overrides);
            }
            Err(error) => drop(all.errors.insert(machine.to_string(), error.to_string())),
        }
    }
    all.overrides.sort();
    Ok(json::response(&all))
}

async fn find_here(
    api: &Api,
    machine: MachineId,
    selection: Selection,
) -> Result<Vec<Override>, ApiError> {
    let (_, tools) = api.this_machine()?.clone();
    let machine_id = machine.to_string();
    let found = api.query(move |snapshot| {
        let cluster = snapshot.cluster();
        let is_selected = |name: &UnitName| !name.is_template() && selection.has_unit(name);
        let assignments = cluster.schedule.get(&machine).into_iter().flatten();
        let selected = assignments.filter(|(name, _)| is_selected(name));
        let files = selected.filter_map(|(name, assignment)| {
            let record = cluster.files.get(&assignment.hash)?;
            Some((name.clone(), record.file.clone()))
        });
        (Vec::from_iter(files), address(cluster, &machine))
    });
    let (units, primary_ip) = found.await?;
    worker::measure(move || {
        let drop_ins = tools.drop_ins();
        let mut overrides = Vec::new();
        for (unit, file) in &units {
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
