//! Waits until the front has taken up a change.

use std::time::Duration;

use api_types::v2::{DomainStatus, FrontStatus};
use client::{Client, ClientError};
use terminal::output;
use tokio::time::{Instant, sleep};

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the front with the selected domains, when they are served, have a problem, or the time is up.
/// If they all belong to one set, its name spares the server the others.
pub(crate) async fn settled(
    client: &Client,
    set: Option<&str>,
    is_selected: impl Fn(&DomainStatus) -> bool,
) -> Result<FrontStatus, ClientError> {
    let started = Instant::now();
    let deadline = started + TIMEOUT;
    loop {
        let mut front = client.front_of(set).await?;
        front.domains.retain(&is_selected);
        let has_working_machine = front
            .machines
            .iter()
            .any(|machine| machine.problem.is_empty());
        let awaits_certificates =
            has_working_machine && front.domains.iter().any(DomainStatus::awaits_certificate);
        let is_changing = front.machines.iter().any(|machine| machine.changing);
        let is_settled = !awaits_certificates && !is_changing;
        if is_settled || Instant::now() > deadline {
            output::set_status_line("");
            return Ok(front);
        }
        output::set_status_line(if awaits_certificates {
            "Waiting for certificates"
        } else {
            "Waiting for the front"
        });
        sleep((started.elapsed() / 3).clamp(POLL_INTERVAL, POLL_INTERVAL * 4)).await;
    }
}
