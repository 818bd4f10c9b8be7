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

/// The machines on which a service is active or has failed, each with the time since when.
type Starts = BTreeSet<(String, u64)>;

/// Sends a request, and waits until the unit has started or failed, because the next command of a
/// script needs it. If the request `restarts` the unit, only a new start ends the wait.
pub(super) async fn replace_data(
    client: &Client,
    unit: &str,
    action: VolumeAction,
    machine: &str,
    restarts: bool,
) -> anyhow::Result<String> {
    let before = starts(client, unit).await;
    let result = volumes::request(client, action, machine).await?;
    let Ok(Some(before)) = before else {
        return Ok(result);
    };
    let ignored = if restarts { before } else { Starts::new() };
    let started = async {
        loop {
            match starts(client, unit).await {
                Ok(None) => break,
                Ok(Some(current)) if !current.is_subset(&ignored) => break,
                Ok(Some(_)) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    };
    if timeout(START_TIMEOUT, started).await.is_err() {
        output::eprint(&format!(
            "Unit {unit} has not started yet; see \"fleetctl why {unit}\""
        ));
    }
    Ok(result)
}

/// Reads the starts of a unit. `None` if there is nothing to wait for: the unit is missing, is not
/// launched or is a job.
async fn starts(client: &Client, unit: &str) -> anyhow::Result<Option<Starts>> {
    let Some(explanation) = client.explain(unit).await? else {
        return Ok(None);
    };
    let status = explanation.status;
    let settled = status
        .states
        .iter()
        .filter(|state| ["active", "failed"].contains(&&*state.active));
    let is_launched = status.desired_state == DesiredState::Launched && !status.job;
    Ok(is_launched.then(|| {
        settled
            .map(|state| (state.machine_id.clone(), state.since))
            .collect()
    }))
}
