//! Machines that are off, or are to be switched off: `POST /fleet/v2/machines/ID/powered-off` and
//! `POST /fleet/v2/machines/ID/fence-test`.
//!
//! A claim is the record that gives one machine a fenced unit or an address. No other machine takes
//! these over until the claim expires or is released.

use std::io;
use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v2::{FenceOutcome, FenceTest, PoweredOff};
use axum::Extension;
use axum::extract::{Path, State};
use axum::http::Request;
use futures_util::{StreamExt, stream};
use members::fencing::Power;
use members::{Caller, ClusterHandle};
use model::MachineId;
use model::address::address_of_service;
use records::RecordKind;
use tokio::time::timeout;

use super::cluster::CONNECT_TIMEOUT;
use crate::Api;
use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::response::Json;

/// Number of members that run a test at a time. Power switches accept few sessions.
const CONCURRENT_TESTS: usize = 4;
/// Maximum size of the answer of another member.
const MAX_BYTES: usize = 16 << 10;

/// Releases the claims of a lost machine and forgets it.
pub(crate) async fn powered_off(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(id): Path<String>,
    Author(author): Author,
) -> Result<Json<PoweredOff>, ApiError> {
    let id = MachineId::parse(&id).map_err(ApiError::bad_request)?;
    let refusal = |cause: &str| ApiError::conflict(format!("machine {} {cause}", id.short()));
    let not_lost = || refusal("is not lost; if it is off, try again when its lease has expired");
    let kinds = [
        RecordKind::Claims,
        RecordKind::LostMachines,
        RecordKind::Machines,
    ];
    let records = api.read_records(&kinds).await?;
    if records.machines.contains_key(&id) {
        return Err(not_lost());
    }
    let claims = records.claims.iter();
    let released_units: Vec<String> = claims
        .filter(|(unit, claim)| claim.machine == id && address_of_service(unit).is_none())
        .map(|(unit, _)| unit.to_string())
        .collect();
    let is_lost = records.lost_machines.contains_key(&id);
    if !is_lost && released_units.is_empty() && !api.members().contains_key(&id) {
        return Err(ApiError::no_such_machine());
    }
    if let Some(cluster) = &api.cluster {
        // check the operator's statement: no other machine may still reach this one
        let witnesses = cluster.witnesses(&id, &records);
        let reached = cluster.reached_by(&id, &witnesses, &records);
        if let Ok(Some(witness)) = timeout(CONNECT_TIMEOUT, reached).await {
            let cause = format!(
                "is not off: it answers machine {} on the network",
                witness.short()
            );
            return Err(refusal(&cause));
        }
    }
    judge.admit(Change::of([Edit::Forget(id.clone())])).await?;
    let author = if author.is_empty() {
        "an operator"
    } else {
        &author
    };
    let reason = format!("declared powered off by {author}");
    let failed = |error| ApiError::registry("forgetting a machine", &error);
    let release = api.registry.release_claims_of(&id, &records, &reason);
    let is_still_unregistered = release.await.map_err(failed)?;
    if !is_still_unregistered {
        return Err(not_lost());
    }
    if is_lost {
        api.registry.forget(&id).await.map_err(failed)?;
    }
    Ok(Json::of(&PoweredOff { released_units }))
}

/// Has each other machine ask its fence agent for the state of a machine's power.
pub(crate) async fn test(
    State(api): State<Arc<Api>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<Json<Vec<FenceTest>>, ApiError> {
    let id = MachineId::parse(&id).map_err(ApiError::bad_request)?;
    let (this_machine, _) = api.this_machine()?;
    let mut machines = api.read_records(&[RecordKind::Machines]).await?.machines;
    let is_live = machines.remove(&id).is_some();
    // If an operator asks m1 about m3, m1 runs the test and forwards the request to m2. The caller
    // of m2 is then a machine, so m2 runs only its own test.
    let forwarder = match caller {
        Caller::Machine(_) => None,
        _ => api.cluster.as_ref(),
    };
    if forwarder.is_none() {
        machines.retain(|machine, _| machine == this_machine);
    }
    let (api, id) = (&api, &id);
    let test_on = |machine: MachineId| async move {
        let (outcome, message) = match forwarder {
            Some(cluster) if machine != *this_machine => {
                match ask_member(cluster, &machine, id).await {
                    Ok(test) => (test.outcome, test.message),
                    Err(error) => (
                        FenceOutcome::Failed,
                        format!("cannot ask its fleetd: {error}"),
                    ),
                }
            }
            _ => test_here(api, id, is_live).await,
        };
        FenceTest {
            machine_id: machine.to_string(),
            outcome,
            message,
        }
    };
    let tests: Vec<FenceTest> = stream::iter(Vec::from_iter(machines.keys().cloned()))
        .map(test_on)
        .buffered(CONCURRENT_TESTS)
        .collect()
        .await;
    Ok(Json::of(&tests))
}

async fn test_here(api: &Api, id: &MachineId, is_live: bool) -> (FenceOutcome, String) {
    let Some(agent) = &api.fence_agent else {
        return (FenceOutcome::Skipped, "fence_command is not set".to_owned());
    };
    match agent.status(id).await {
        Ok(Power::On) => (FenceOutcome::Passed, "power is on".to_owned()),
        Ok(Power::Off) if is_live => {
            let problem = "the fence agent reports a running machine as off; check its parameters";
            (FenceOutcome::Failed, problem.to_owned())
        }
        Ok(Power::Off) => (FenceOutcome::Passed, "power is off".to_owned()),
        Err(error) => (FenceOutcome::Failed, error.to_string()),
    }
}

async fn ask_member(
    cluster: &ClusterHandle,
    member: &MachineId,
    id: &MachineId,
) -> io::Result<FenceTest> {
    let request = Request::post(format!("/fleet/v2/machines/{id}/fence-test"))
        .header("content-type", "application/json");
    let response = cluster.request(member, request, Vec::new()).await?;
    let [test]: [FenceTest; 1] = response.json(MAX_BYTES).await?;
    Ok(test)
}
