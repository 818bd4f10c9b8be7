//! Finds out whether a member's machine is on the network, from here or from another member.
//!
//! A probe opens a TCP connection to the cluster's port. The kernel accepts or refuses it, so a
//! machine also answers while its fleetd is busy, frozen or restarting.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use axum::response::IntoResponse;
use fleet::MachineId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::{AddressBook, ClusterHandle, CurrentAccessList};

/// The path of the request, without the ID of the machine at its end.
pub(super) const PATH: &str = "/fleet/v2/cluster/probes/";

/// With 5 % of the packets lost in each direction, all of them fail once in ten billion times.
const PROBES: u32 = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum time for another member to probe and to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: usize = 1 << 10;

/// The result of the probes from one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Reachability {
    Reachable,
    Unreachable,
    /// The probes could not be sent, or their result has not arrived.
    Unknown,
}

/// Probes a member at all its known addresses.
pub(super) async fn probe(
    machine: &MachineId,
    access_list: &CurrentAccessList,
    found: &AddressBook,
) -> Reachability {
    let Some(published) = access_list.address(machine) else {
        return Reachability::Unknown;
    };
    let mut addresses = BTreeSet::new();
    for address in found.of(machine).into_iter().chain([published]) {
        match lookup_host(address).await {
            Ok(resolved) => addresses.extend(resolved),
            Err(_) => return Reachability::Unknown,
        }
    }
    probe_with(&addresses, |address| async move {
        TcpStream::connect(address).await.map(drop)
    })
    .await
}

/// Counts probes and not time: while this process is suspended, it learns nothing.
async fn probe_with<F: Future<Output = io::Result<()>>>(
    addresses: &BTreeSet<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> Reachability {
    let mut attempts = FuturesUnordered::new();
    for _ in 0..PROBES {
        attempts.extend(addresses.iter().copied().map(&connect));
        let next_probe = Instant::now() + PROBE_INTERVAL;
        while let Ok(Some(attempt)) = timeout_at(next_probe, attempts.next()).await {
            match attempt.map_err(|error| error.kind()) {
                Ok(()) | Err(ErrorKind::ConnectionRefused) => return Reachability::Reachable,
                Err(ErrorKind::HostUnreachable | ErrorKind::TimedOut) => {}
                Err(_) => return Reachability::Unknown,
            }
        }
        sleep_until(next_probe).await;
    }
    Reachability::Unreachable
}

/// Asks `witness` to probe `machine`.
pub(super) async fn ask(
    cluster: &ClusterHandle,
    witness: &MachineId,
    machine: &MachineId,
) -> Reachability {
    let answer = async {
        let request = Request::post(format!("{PATH}{machine}"));
        let response = cluster.request(witness, request, Vec::new()).await.ok()?;
        response.json::<Reachability>(MAX_ANSWER_BYTES).await.ok()
    };
    let answer = timeout(ANSWER_TIMEOUT, answer).await;
    answer.ok().flatten().unwrap_or(Reachability::Unknown)
}

/// Answers another member. It names a machine and no address, so only members are probed.
pub(super) async fn answer(
    machine: &str,
    access_list: &CurrentAccessList,
    found: &AddressBook,
) -> Response<Body> {
    match MachineId::parse(machine) {
        Ok(machine) => axum::Json(probe(&machine, access_list, found).await).into_response(),
        Err(_) => (StatusCode::BAD_REQUEST, "malformed machine ID\n").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Only the probe with this number has an outcome, after 400 ms.
    async fn with_outcome(number: u32, outcome: Result<(), ErrorKind>) -> Reachability {
        let sent = Cell::new(0);
        let addresses = BTreeSet::from([SocketAddr::from(([192, 0, 2, 1], 7443))]);
        let connect = |_| {
            let is_lost = sent.replace(sent.get() + 1) != number;
            async move {
                if is_lost {
                    std::future::pending::<()>().await;
                }
                tokio::time::sleep(Duration::from_millis(400)).await;
                Ok(outcome?)
            }
        };
        probe_with(&addresses, connect).await
    }

    #[tokio::test(start_paused = true)]
    async fn one_late_answer_or_refusal_shows_that_the_machine_is_on() {
        for outcome in [Ok(()), Err(ErrorKind::ConnectionRefused)] {
            assert_eq!(
                with_outcome(PROBES - 2, outcome).await,
                Reachability::Reachable
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_is_unreachable_only_after_all_probes() {
        let start = Instant::now();
        let reachability = with_outcome(0, Err(ErrorKind::HostUnreachable)).await;
        assert_eq!(reachability, Reachability::Unreachable);
        assert_eq!(start.elapsed(), PROBE_INTERVAL * PROBES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_problem_of_this_machine_says_nothing_about_the_other_one() {
        let reachability = with_outcome(3, Err(ErrorKind::NetworkDown)).await;
        assert_eq!(reachability, Reachability::Unknown);
    }
}
