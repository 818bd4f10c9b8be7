//! Restarts a unit while a machine's release lacks `POST /fleet/v2/orders`: stops the unit, and
//! starts it when it has stopped.

use std::time::Duration;

use api_types::v1;
use api_types::v2::{MachineUnitState, PutUnits};
use client::{Client, ClientError, UnitWatch};
use model::{DesiredState, Verb};
use tokio::time::{sleep, timeout};

use super::desired_state::set_state;
use crate::error::Error;

/// How long the unit may take to stop. It is then launched anyway, and starts when it has stopped.
const STOP_LIMIT: Duration = Duration::from_secs(120);
/// Attempts to launch the unit. They outlast the election of another leader.
const ATTEMPTS: usize = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Stops a unit, and for a restart starts it again in the background.
pub(super) async fn without_order(
    client: &Client,
    verb: Verb,
    name: String,
) -> crate::error::Result<()> {
    // in tasks of their own: a browser that leaves must not end the restart halfway
    let client = client.clone();
    let stop = tokio::spawn(async move {
        set_state(&client, &name, DesiredState::Loaded).await?;
        if verb == Verb::Restart {
            tokio::spawn(start_when_stopped(client, name));
        }
        Ok(())
    });
    stop.await
        .unwrap_or_else(|error| Err(Error::conflict(error.to_string())))
}

/// Launches a unit as soon as all its machines have stopped it.
async fn start_when_stopped(client: Client, name: String) {
    // whatever the outcome, the unit must not stay down
    let _ = timeout(STOP_LIMIT, stopped(&client, &name)).await;
    let unit = v1::Unit {
        name: name.clone(),
        desired_state: DesiredState::Launched.to_string(),
        ..v1::Unit::default()
    };
    let request = PutUnits {
        units: vec![unit],
        ..PutUnits::default()
    };
    for _ in 0..ATTEMPTS {
        match client.put_units(&request).await {
            Ok(_) => return,
            Err(error) => tracing::warn!(unit = name, %error, "cannot start unit after its stop"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn stopped(client: &Client, name: &str) -> Result<(), ClientError> {
    let mut watch = UnitWatch::open(client.clone(), vec![name.to_owned()]).await?;
    while watch
        .next()
        .await?
        .states
        .iter()
        .any(MachineUnitState::awaits_stop)
    {}
    Ok(())
}
