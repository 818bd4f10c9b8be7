//! Asks other members to probe a machine, and answers them.
//!
//! A *probe* opens TCP connections to a machine to see whether it is on the network. A *witness* is
//! a member that makes a probe.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use axum::response::IntoResponse;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper::body::Incoming;
use model::{Cluster, MachineId};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{Reachability, probe, unit_addresses};
use crate::member_request::read_json;
use crate::{ClusterHandle, MemberConnector};

/// The path of the request, without the ID of the machine at its end.
pub(crate) const PATH: &str = "/fleet/v2/cluster/probes/";

/// Maximum time for another member to probe and to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_QUESTION_BYTES: usize = 1 << 20;
const MAX_ANSWER_BYTES: usize = 1 << 10;

/// The body of the request.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Question {
    /// The floating addresses of units, as their claims in the records show them. They move between
    /// machines, so an answer there counts only with the probed machine's certificate.
    unit_addresses: BTreeSet<IpAddr>,
}

impl ClusterHandle {
    /// Probes a member from each of the `witnesses`, which may include this machine. Returns the first
    /// one that reaches it. `records` must have the claims.
    ///
    /// The member's kernel answers: its fleetd need not work.
    pub async fn reached_by<'a>(
        &self,
        machine: &MachineId,
        witnesses: &'a [MachineId],
        records: &Cluster,
    ) -> Option<&'a MachineId> {
        let mut answers = FuturesUnordered::new();
        for witness in witnesses {
            answers
                .push(async move { (witness, self.probe_from(witness, machine, records).await) });
        }
        while let Some((witness, answer)) = answers.next().await {
            if answer == Reachability::Reachable {
                return Some(witness);
            }
        }
        None
    }

    /// The machines that can probe `machine`: this one first, then the other registered ones.
    pub fn witnesses(&self, machine: &MachineId, records: &Cluster) -> Vec<MachineId> {
        let registered = records.machines.keys();
        let others = registered.filter(|id| *id != machine && **id != self.machine);
        [&self.machine].into_iter().chain(others).cloned().collect()
    }

    /// Probes `machine` from `witness`.
    pub(crate) async fn probe_from(
        &self,
        witness: &MachineId,
        machine: &MachineId,
        records: &Cluster,
    ) -> Reachability {
        let unit_addresses = unit_addresses(records);
        if *witness == self.machine {
            return probe(machine, &unit_addresses, &self.connector).await;
        }
        let answer = async {
            let request = Request::post(format!("{PATH}{machine}"));
            let question = serde_json::to_vec(&Question { unit_addresses }).ok()?;
            let response = self.request(witness, request, question).await.ok()?;
            response.json::<Reachability>(MAX_ANSWER_BYTES).await.ok()
        };
        let answer = timeout(ANSWER_TIMEOUT, answer).await;
        answer.ok().flatten().unwrap_or(Reachability::Unknown)
    }
}

/// Answers another member. It names a machine and no address, so only members are probed.
pub(crate) async fn answer(
    machine: &str,
    body: Incoming,
    connector: &MemberConnector,
) -> Response<Body> {
    let Ok(machine) = MachineId::parse(machine) else {
        return (StatusCode::BAD_REQUEST, "malformed machine ID\n").into_response();
    };
    let question = read_json::<Question>(body, MAX_QUESTION_BYTES).await;
    let unit_addresses = question.unwrap_or_default().unit_addresses;
    axum::Json(probe(&machine, &unit_addresses, connector).await).into_response()
}
