//! Asks several machines for something that only they know, and that is not stored.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use axum::http::{Request, Uri};
use futures_util::future::OptionFuture;
use futures_util::{StreamExt, stream};
use model::MachineId;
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

/// A response with items from several machines, and the errors of the others.
pub(crate) trait Answer: DeserializeOwned {
    /// The path below `/fleet/v2/`.
    const ROUTE: &str;
    type Item: Ord;

    fn new(items: Vec<Self::Item>, errors: Errors) -> Self;
    fn into_parts(self) -> (Vec<Self::Item>, Errors);
    fn machine_of(item: &Self::Item) -> &str;
}

/// Why the items of a machine are missing, by machine ID.
pub(crate) type Errors = BTreeMap<String, String>;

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

/// Merges the answers of machines to the request `uri`. `own` is that of this machine, if it is among them.
pub(crate) async fn ask_machines<T: Answer>(
    api: &Api,
    mut machines: BTreeSet<MachineId>,
    uri: &Uri,
    own: impl Future<Output = io::Result<Vec<T::Item>>>,
) -> Result<T, ApiError> {
    let (this_machine, _) = api.this_machine()?;
    let own = machines
        .take(this_machine)
        .map(|machine| async { (machine, own.await) });
    let query = uri.query().unwrap_or_default();
    let others = stream::iter(machines).map(|machine| async move {
        let path = format!("/fleet/v2/{}?machine={machine}&{query}", T::ROUTE);
        let answer = timeout(MEMBER_TIMEOUT, ask::<T>(api, &machine, path)).await;
        let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let items = answer.and_then(|answer| items_of(&machine, answer));
        (machine, items)
    });
    let others = others
        .buffer_unordered(CONCURRENT_REQUESTS)
        .collect::<Vec<_>>();
    let (own, others) = tokio::join!(OptionFuture::from(own), others);
    let (mut items, mut errors) = (Vec::new(), Errors::new());
    for (machine, answer) in others.into_iter().chain(own) {
        match answer {
            Ok(found) => items.extend(found),
            Err(error) => drop(errors.insert(machine.to_string(), error.to_string())),
        }
    }
    items.sort();
    Ok(T::new(items, errors))
}

/// Returns the items or the error that a machine reports about itself, and drops the rest of its
/// answer.
fn items_of<T: Answer>(machine: &MachineId, answer: T) -> io::Result<Vec<T::Item>> {
    let (mut items, mut errors) = answer.into_parts();
    if let Some(error) = errors.remove(machine.as_str()) {
        return Err(io::Error::other(error));
    }
    items.retain(|item| T::machine_of(item) == machine.as_str());
    Ok(items)
}

async fn ask<T: DeserializeOwned>(api: &Api, machine: &MachineId, path: String) -> io::Result<T> {
    let Some(cluster) = &api.cluster else {
        return Err(io::Error::other(ApiError::cannot_forward().message));
    };
    let request = Request::get(path);
    let response = cluster.request(machine, request, Vec::new()).await?;
    response.json(MAX_BYTES).await
}
