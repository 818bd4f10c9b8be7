//! Asks several machines for something that only they know, and that is not stored.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use axum::http::Request;
use fleet::MachineId;
use futures_util::{StreamExt, stream};
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use unitfile::UnitName;

use crate::Api;
use crate::error::ApiError;
use crate::selection::Selection;

/// How many machines are asked at a time.
const CONCURRENT_REQUESTS: usize = 64;
/// Maximum time for the answer of another machine.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of that answer.
const MAX_BYTES: usize = 8 << 20;

/// Returns the machine that a request selects, or else the registered ones that have a selected unit
/// of interest.
pub(crate) async fn selected_machines(
    api: &Api,
    selection: &Selection,
    is_of_interest: fn(&UnitName) -> bool,
) -> Result<BTreeSet<MachineId>, ApiError> {
    if let Some(machine) = &selection.machine {
        return Ok(BTreeSet::from([machine.clone()]));
    }
    let selection = selection.clone();
    api.query(move |snapshot| {
        let cluster = snapshot.cluster();
        let is_selected = |unit: &UnitName| is_of_interest(unit) && selection.has_unit(unit);
        let schedules = cluster.schedule.iter().filter(|(machine, units)| {
            cluster.machines.contains_key(*machine) && units.keys().any(is_selected)
        });
        schedules.map(|(machine, _)| machine.clone()).collect()
    })
    .await
}

/// Sends `GET /fleet/v2/ROUTE?machine=ID&QUERY` to each of the machines, and returns their answers.
pub(crate) async fn ask_machines<T: DeserializeOwned>(
    api: &Api,
    machines: BTreeSet<MachineId>,
    route: &str,
    query: &str,
) -> BTreeMap<MachineId, io::Result<T>> {
    let answers = stream::iter(machines).map(|machine| async move {
        let path = format!("/fleet/v2/{route}?machine={machine}&{query}");
        let answer = timeout(MEMBER_TIMEOUT, ask(api, &machine, path)).await;
        let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        (machine, answer)
    });
    answers
        .buffer_unordered(CONCURRENT_REQUESTS)
        .collect()
        .await
}

async fn ask<T: DeserializeOwned>(api: &Api, machine: &MachineId, path: String) -> io::Result<T> {
    let Some(cluster) = &api.cluster else {
        return Err(io::Error::other(ApiError::cannot_forward().message));
    };
    let request = Request::get(path);
    let response = cluster.request(machine, request, Vec::new()).await?;
    response.json(MAX_BYTES).await
}
