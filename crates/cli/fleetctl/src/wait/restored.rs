//! Says whether a service runs again after a rollback.

use std::time::Duration;

use api_types::v2::UnitStatus;
use client::Client;
use model::{Activity, DesiredState};
use tokio::time::sleep;

/// How often the units are checked before they count as down. One check is not enough: a unit
/// without a machine is rolled back at once, but starts a moment later.
const ATTEMPTS: u32 = 25;
const INTERVAL: Duration = Duration::from_millis(200);

/// The message about a service whose `units` have got their previous version back.
pub(super) async fn describe(client: &Client, service: &str, units: &[String]) -> String {
    let mut example = service.to_owned();
    for _ in 0..ATTEMPTS {
        let Ok((statuses, _)) = client.watch_units(units.to_vec()).await else {
            return format!("{service} has its previous version again");
        };
        let Some(down) = statuses.into_iter().find(is_down) else {
            return format!("Previous version of {service} restored");
        };
        example = down.name;
        if down
            .states
            .iter()
            .any(|state| state.hash == down.hash && state.activity() == Activity::Failed)
        {
            break;
        }
        sleep(INTERVAL).await;
    }
    format!(
        "{service} has its previous version again, but does not run; see \"fleetctl why {example}\""
    )
}

fn is_down(status: &UnitStatus) -> bool {
    let mut states = status.states.iter();
    status.desired_state == DesiredState::Launched
        && !status.job
        && !status.skipped
        && (status.states.is_empty() || states.any(|state| !state.activity().is_success()))
}
