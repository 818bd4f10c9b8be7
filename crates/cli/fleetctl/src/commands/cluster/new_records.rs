//! Waits until fleetd has started again with other records.

use std::time::Duration;

use anyhow::bail;
use client::{Client, ClientError};
use terminal::output;
use tokio::time::{Instant, sleep};

/// Maximum time for fleetd to start.
const TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until this machine is a member of a writable cluster.
///
/// # Errors
/// If that takes too long.
pub(super) async fn wait(client: &Client) -> anyhow::Result<()> {
    output::set_status_line("Waiting for fleetd to start with the new store");
    let deadline = Instant::now() + TIMEOUT;
    let mut state = check(client).await;
    while !matches!(state, Ok(true)) && Instant::now() < deadline {
        sleep(CHECK_INTERVAL).await;
        state = check(client).await;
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

async fn check(client: &Client) -> Result<bool, ClientError> {
    // the previous fleetd still answers, but cannot read the machines
    let machines = client.machines().await?;
    Ok(client.cluster_status().await?.writable && !machines.is_empty())
}
