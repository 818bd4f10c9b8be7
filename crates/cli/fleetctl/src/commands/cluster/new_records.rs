//! Waits until fleetd has started again with other records, and until the other members have them too.

use std::time::Duration;

use anyhow::bail;
use api_types::v2::{Member, StoreRole};
use client::{Client, ClientError};
use terminal::output;
use tokio::time::{Instant, sleep};

/// Maximum time for fleetd to start.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time for the other members to restart and to fetch the records.
const COPY_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until this machine is a member of a writable cluster.
///
/// # Errors
/// If that takes too long.
pub(super) async fn wait(client: &Client) -> anyhow::Result<()> {
    output::set_status_line("Waiting for fleetd to start with the new store");
    let deadline = Instant::now() + TIMEOUT;
    let mut state = is_ready(client).await;
    while !matches!(state, Ok(true)) && Instant::now() < deadline {
        sleep(CHECK_INTERVAL).await;
        state = is_ready(client).await;
    }
    output::set_status_line("");
    let problem = match state {
        Ok(true) => return Ok(()),
        Ok(false) => "the cluster is not writable".to_owned(),
        Err(error) => output::error_chain(&error),
    };
    bail!(
        "the cluster's store is replaced, but fleetd is not ready after {}s: {problem}; see \"journalctl -u fleet\"",
        TIMEOUT.as_secs()
    )
}

async fn is_ready(client: &Client) -> Result<bool, ClientError> {
    // Reading the machines tells the new fleetd from the previous one, which may still answer
    // other requests.
    let machines = client.machines().await?;
    Ok(client.cluster_status().await?.writable && !machines.is_empty())
}

/// Waits until `expected` machines have the records. If that takes too long, it says so and returns:
/// the cluster works without them.
pub(super) async fn wait_for_copies(client: &Client, expected: usize) {
    output::set_status_line("Waiting for the other machines to fetch the new store");
    let deadline = Instant::now() + COPY_TIMEOUT;
    let mut copies = machines_with_copy(client).await.len();
    while copies < expected && Instant::now() < deadline {
        sleep(CHECK_INTERVAL).await;
        copies = machines_with_copy(client).await.len();
    }
    output::set_status_line("");
    if copies < expected {
        output::eprint(&format!(
            "So far, the new store is on only {copies} of {expected} machines. Keep this machine running, and see \
             \"fleetctl cluster status\"."
        ));
    }
}

/// The IDs of the machines that are known to be online with a complete copy of the store.
pub(super) async fn machines_with_copy(client: &Client) -> Vec<String> {
    let has_copy = |member: &Member| match member.store_role {
        Some(StoreRole::Voter) => true,
        Some(StoreRole::Standby) => member.lag == 0,
        Some(StoreRole::Joining) | None => false,
    };
    let members = client.cluster_status().await.unwrap_or_default().members;
    members
        .into_iter()
        .filter(|member| member.online == Some(true) && has_copy(member))
        .map(|member| member.machine_id)
        .collect()
}
