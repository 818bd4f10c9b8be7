//! Gets the access list from other members when this machine's is outdated.
//!
//! While a machine is off, others may join, and one of them may lead the store when the machine is
//! back. The machine must accept the new leader before it can read the records.

use std::io;
use std::time::Duration;

use axum::http::Request;
use futures_util::future::join_all;
use http_body_util::Full;
use model::MachineId;
use records::AccessList;
use tokio::time::{sleep, timeout};

use super::member_request::send_on;
use super::{CurrentAccessList, MemberConnector};

/// The path of the list.
const PATH: &str = "/fleet/v2/cluster/access-list";

/// Maximum time for a member to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The least time between two refreshs: a removed machine may connect again and again.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// The number of members that are asked at a time.
const MAX_ASKED: usize = 4;

/// Maximum size of the list.
const MAX_BYTES: usize = 64 << 20;

/// Refreshes the list whenever a machine connects that it does not contain.
pub(super) async fn refresh_when_outdated(list: &CurrentAccessList, connector: &MemberConnector) {
    loop {
        list.unknown_machine().await;
        // the machine connects again if none of them knows it
        let members = store::sample(list.other_members(), MAX_ASKED);
        let requests = members.iter().map(|(id, address)| async move {
            let answer = timeout(TIMEOUT, fetch(connector, id, address)).await;
            match answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(list) => Some(list),
                Err(error) => {
                    tracing::debug!(%id, %error, "reading the member's access list failed");
                    None
                }
            }
        });
        let answers = join_all(requests).await.into_iter().flatten();
        if let Some(latest) = answers.max_by_key(|list| list.revision) {
            list.replace_if_newer(&latest).await;
        }
        sleep(MIN_INTERVAL).await;
    }
}

/// Reads the access list of a member.
async fn fetch(
    connector: &MemberConnector,
    id: &MachineId,
    address: &str,
) -> io::Result<AccessList> {
    let stream = connector.connect(Some(id), address).await?;
    let request = Request::get(PATH).body(Full::default());
    let response = send_on(stream, request.map_err(io::Error::other)?).await?;
    response.json(MAX_BYTES).await
}
