//! What `volume restore` and `volume adopt` share: both give a unit other data.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::v2::VolumeAction;
use client::Client;
use model::DesiredState;
use terminal::output;
use tokio::time::{sleep, timeout};

use crate::volumes;

const START_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Sends a request, and waits until the unit has started or failed, because the next command of a
/// script needs it. If the request `restarts` the unit, only a new start ends the wait.
pub(super) async fn replace_data(
    client: &Client,
    unit: &str,
    action: VolumeAction,
    machine: &str,
    restarts: bool,
) -> anyhow::Result<String> {
    let before = starts(client, unit)
        .await
        .map(|starts| if restarts { starts } else { BTreeSet::new() });
    let result = volumes::request(client, action, machine).await?;
    let has_no_new_start = |now: BTreeSet<(String, u64)>| {
        before
            .as_ref()
            .is_some_and(|earlier| earlier.is_superset(&now))
    };
    let restarted = async {
        while starts(client, unit).await.is_some_and(has_no_new_start) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(START_TIMEOUT, restarted).await.is_err() {
        output::eprint(&format!(
            "Unit {unit} has not started yet; see \"fleetctl why {unit}\""
        ));
    }
    Ok(result)
}

/// Where and since when a service is active or has failed. `None` if no start is to be expected.
async fn starts(client: &Client, unit: &str) -> Option<BTreeSet<(String, u64)>> {
    let status = client.explain(unit).await.ok()??.status;
    let settled = status
        .states
        .iter()
        .filter(|state| ["active", "failed"].contains(&&*state.active));
    let is_launched = status.desired_state == DesiredState::Launched && !status.job;
    is_launched.then(|| {
        settled
            .map(|state| (state.machine_id.clone(), state.since))
            .collect()
    })
}
