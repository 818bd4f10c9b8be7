//! Units that a socket, timer or path unit has started. Their desired state is `loaded`, so a request
//! for that state does not stop them: that takes an order.

use std::time::Duration;

use anyhow::Context;
use api_types::v2::{MachineUnitState, UnitStatus};
use client::Client;
use model::{Activity, DesiredState};
use tokio::time::timeout;

use crate::unit_changes::{UnitChange, send_changes};
use crate::wait::Goal;

/// How long a machine may take to report a running unit as launched.
const LAUNCH_LIMIT: Duration = Duration::from_secs(60);

/// Whether a unit runs on its machine although the cluster has not started it.
pub(crate) fn is_activated(status: &UnitStatus) -> bool {
    let is_running = |state: &MachineUnitState| {
        state.machine_id == status.machine_id
            && state.current_state == DesiredState::Loaded
            && matches!(state.activity(), Activity::Starting | Activity::Running)
    };
    !status.global
        && status.desired_state == DesiredState::Loaded
        && status.states.iter().any(is_running)
}

/// Makes an activated unit a launched one, which can be stopped in a cluster that takes no orders yet.
/// The unit keeps running.
///
/// # Errors
/// If the server cannot be reached, or the machine does not report the change.
pub(crate) async fn launch(client: &Client, status: &UnitStatus) -> anyhow::Result<()> {
    let name = &status.name;
    let (_, mut watch) = client.watch_units(vec![name.clone()]).await?;
    let change = UnitChange::set_state(status.clone(), false);
    let sent = send_changes(client, Goal::Started, &[change]).await?;
    let launched = async {
        while sent.refused.is_empty() && watch.next().await?.current_state != DesiredState::Launched
        {
        }
        anyhow::Ok(())
    };
    timeout(LAUNCH_LIMIT, launched)
        .await
        .with_context(|| format!("The machine of {name} does not respond"))?
}
