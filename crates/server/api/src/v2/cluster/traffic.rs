//! What the visitors of the domains get. Each front keeps its counts in memory; nothing is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::{FrontStatus, Traffic, Visit};
use axum::extract::State;
use axum::http::{Request, Uri};
use model::MachineId;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::Api;
use crate::ask_machines::{Answer, Errors, ask_machines};
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::request::JsonBody;
use crate::response::{Json, Opaque};

/// The maximum number of domains whose history one request gets, and that it has visited.
const MAX_HISTORIES: usize = 20;
const MAX_VISITS: usize = 32;

/// How long a site may take to answer a visit, and a front to report all visits.
const VISIT_LIMIT: Duration = Duration::from_secs(5);
const REPORT_LIMIT: Duration = Duration::from_secs(7);
const MAX_REPORT_BYTES: usize = 1 << 20;

/// The counts of some fronts.
#[derive(Serialize, Deserialize)]
struct Counts {
    fronts: Vec<FrontCounts>,
    errors: Errors,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct FrontCounts {
    machine: String,
    /// The domains that have had requests, by URL.
    domains: BTreeMap<String, Traffic>,
}

impl Answer for Counts {
    const ROUTE: &str = "cluster/traffic";
    type Item = FrontCounts;

    fn new(fronts: Vec<FrontCounts>, errors: Errors) -> Self {
        Counts { fronts, errors }
    }

    fn into_parts(self) -> (Vec<FrontCounts>, Errors) {
        (self.fronts, self.errors)
    }

    fn machine_of(item: &FrontCounts) -> &str {
        &item.machine
    }
}

/// `GET /fleet/v2/cluster/traffic`
pub(crate) async fn own(
    State(api): State<Arc<Api>>,
    query: Query<param::History>,
) -> Result<Json<Opaque>, ApiError> {
    let with_history = Vec::from_iter(query.all(param::History).map(str::to_owned));
    let counts = Counts::new(vec![own_counts(&api, &with_history)?], Errors::new());
    Ok(Json::of(&counts).opaque())
}

/// `POST /fleet/v2/cluster/visits`
pub(crate) async fn visit(
    State(api): State<Arc<Api>>,
    body: JsonBody<Opaque>,
) -> Result<Json<Opaque>, ApiError> {
    let mut urls: Vec<String> = body.read_as().await?;
    urls.truncate(MAX_VISITS);
    Ok(Json::of(&api.front_monitor.visit(urls, VISIT_LIMIT).await).opaque())
}

fn own_counts(api: &Api, with_history: &[String]) -> Result<FrontCounts, ApiError> {
    if with_history.len() > MAX_HISTORIES {
        return Err(ApiError::bad_request(format!(
            "more than {MAX_HISTORIES} histories are requested"
        )));
    }
    Ok(FrontCounts {
        machine: api.this_machine()?.0.to_string(),
        domains: api.front_monitor.traffic(with_history),
    })
}

/// Adds the sum of all fronts to each domain. The other fronts get the query of `uri`.
pub(super) async fn add_counts(
    api: &Api,
    front: &mut FrontStatus,
    with_history: &[String],
    uri: &Uri,
) -> Result<(), ApiError> {
    if front.machines.is_empty() || front.domains.is_empty() {
        return Ok(());
    }
    let machines = front
        .machines
        .iter()
        .filter_map(|it| MachineId::parse(&it.machine_id).ok());
    let own = std::future::ready(Ok(vec![own_counts(api, with_history)?]));
    let Counts { fronts, errors } =
        ask_machines(api, BTreeSet::from_iter(machines), uri, own).await?;
    for counted in &fronts {
        for domain in &mut front.domains {
            let sum = domain.traffic.get_or_insert_default();
            if let Some(traffic) = counted.domains.get(&domain.url) {
                sum.add(traffic);
            }
        }
    }
    front.uncounted = errors;
    Ok(())
}

/// Has one front visit the domains that have a ready unit: that of this machine, or else the first
/// that can.
pub(super) async fn add_visits(api: &Api, front: &mut FrontStatus) {
    let served = front
        .domains
        .iter()
        .filter(|it| it.units.values().any(|is_ready| *is_ready));
    let urls = Vec::from_iter(served.map(|it| it.url.clone()).take(MAX_VISITS));
    let working = front
        .machines
        .iter()
        .filter(|it| !it.changing && it.problem.is_empty());
    let machines = Vec::from_iter(working.filter_map(|it| MachineId::parse(&it.machine_id).ok()));
    let mut visits = if api
        .this_machine()
        .is_ok_and(|(own, _)| machines.contains(own))
    {
        api.front_monitor.visit(urls, VISIT_LIMIT).await
    } else {
        let ask = async {
            for machine in &machines {
                if let Ok(visits) = ask_to_visit(api, machine, &urls).await {
                    return visits;
                }
            }
            BTreeMap::new()
        };
        timeout(REPORT_LIMIT, ask).await.unwrap_or_default()
    };
    for domain in &mut front.domains {
        domain.visit = visits.remove(&domain.url);
    }
}

async fn ask_to_visit(
    api: &Api,
    machine: &MachineId,
    urls: &[String],
) -> io::Result<BTreeMap<String, Visit>> {
    let cluster = api.cluster.as_ref().ok_or(io::ErrorKind::Unsupported)?;
    let request = Request::post("/fleet/v2/cluster/visits");
    let response = cluster
        .request(machine, request, serde_json::to_vec(urls)?)
        .await?;
    response.json(MAX_REPORT_BYTES).await
}
