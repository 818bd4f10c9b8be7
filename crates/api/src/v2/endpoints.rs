//! `GET /fleet/v2/endpoints`: the addresses and ports of running units (`Port=`).

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use fleet::v2::Endpoint;
use fleet::{Activity, Cluster, Machine, Requirements, UnitState};
use unitfile::UnitName;

use super::target_groups::{self, TargetGroup};
use crate::error::ApiError;
use crate::request::QueryParameters;
use crate::selection::Selection;
use crate::{Api, json};

pub(crate) async fn list(
    State(api): State<Arc<Api>>,
    query: QueryParameters,
) -> Result<Response, ApiError> {
    let selection = Selection::parse(&query)?;
    let is_for_prometheus = target_groups::are_requested(&query)?;
    let mut endpoints = api
        .query(move |it| endpoints(it.cluster(), &selection))
        .await?;
    if let Some(port) = query.first("port") {
        endpoints.retain(|it| it.port_name == port || port.parse() == Ok(it.port));
    }
    if is_for_prometheus {
        return Ok(json::response(&Vec::from_iter(
            endpoints.into_iter().map(TargetGroup::from),
        )));
    }
    Ok(json::response(&endpoints))
}

fn endpoints(cluster: &Cluster, selection: &Selection) -> Vec<Endpoint> {
    let mut endpoints = Vec::new();
    let units = cluster.unit_states.iter();
    for (unit, states) in units.filter(|(unit, _)| selection.has_unit(unit)) {
        for (id, state) in states {
            if selection.has_machine(id)
                && state.activity() == Activity::Running
                && let Some(machine) = cluster.machines.get(id)
                && let Some(requirements) = running_version(cluster, unit, state)
            {
                endpoints.extend(of_unit(unit, &requirements, machine));
            }
        }
    }
    endpoints
}

/// Returns the options of the file that a machine runs. During an update it is not the latest.
fn running_version(
    cluster: &Cluster,
    name: &UnitName,
    state: &UnitState,
) -> Option<Arc<Requirements>> {
    if let Some(unit) = cluster.units.get(name).filter(|it| it.hash == state.hash) {
        return unit.requirements.clone();
    }
    let file = &cluster.files.get(&state.hash)?.file;
    Some(Arc::new(Requirements::from_unit_file(name, file)))
}

fn of_unit(unit: &UnitName, requirements: &Requirements, machine: &Machine) -> Vec<Endpoint> {
    let own_address = requirements.addresses.first().map(|it| it.ip().to_string());
    let address = own_address.as_ref().unwrap_or(&machine.address);
    // a machine may register any text, and clients copy endpoints into configuration files
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".:-_".contains(c);
    if address.is_empty() || !address.chars().all(is_plain) {
        return Vec::new();
    }
    let endpoints = requirements.ports.iter().map(|port| Endpoint {
        unit: unit.to_string(),
        machine_id: machine.id.to_string(),
        hostname: machine.hostname.clone(),
        address: address.clone(),
        port: port.number,
        port_name: port.name.clone(),
    });
    endpoints.collect()
}
