//! The second half of a restart: the start after the unit has stopped.

use std::time::Duration;

use client::{Client, ClientError, UnitWatch};
use fleet::v2::{MachineUnitState, PutUnits};
use fleet::{DesiredState, v1};
use tokio::time::{sleep, timeout};

/// How long the unit may take to stop. It is then launched anyway, and starts when it has stopped.
const STOP_LIMIT: Duration = Duration::from_secs(120);
/// Attempts to launch the unit. They outlast the election of another leader.
const ATTEMPTS: usize = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Launches a unit as soon as all its machines have stopped it.
pub(super) async fn start_when_stopped(client: Client, name: String) {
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
        match client.put_units_with(&request).await {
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
