//! Leader election.

use std::error::Error;
use std::time::Duration;

use records::{Backoff, Leadership, MemberError, Membership, Registry};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::end_reason::EndReason;
use crate::{Options, Status, leader};

const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Stands for election and leads the cluster when elected, until `shutdown` is cancelled.
///
/// `status` shows what the engine is doing.
///
/// # Errors
/// [`MemberError::NotMember`] if the machine's registration has ended. Call again with the next
/// one.
#[boxed::future]
pub async fn run(
    registry: &Registry,
    membership: &Membership,
    options: &Options,
    status: &watch::Sender<Status>,
    shutdown: &CancellationToken,
) -> Result<(), MemberError> {
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        let mut leadership = tokio::select! {
            elected = campaign(membership) => elected?,
            () = shutdown.cancelled() => return Ok(()),
        };
        tracing::info!(revision = leadership.revision, "elected leader");
        status.send_modify(Status::elected);
        let elected_at = Instant::now();
        let end_reason = tokio::select! {
            reason = leader::lead(registry, &mut leadership, membership, options, status) => reason,
            () = shutdown.cancelled() => EndReason::Shutdown,
        };
        status.send_modify(|status| status.leadership_ended(&end_reason));
        if let EndReason::Shutdown = end_reason {
            resign(leadership).await;
            return Ok(());
        }
        tracing::warn!(error = &end_reason as &dyn Error, "leadership ended");
        if elected_at.elapsed() > MAX_RETRY_DELAY {
            backoff.reset();
        }
        shutdown.run_until_cancelled(backoff.wait()).await;
    }
}

/// Waits until this machine is elected leader.
async fn campaign(membership: &Membership) -> Result<Leadership, MemberError> {
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        match membership.campaign().await {
            Ok(Some(leadership)) => return Ok(leadership),
            Ok(None) => membership.leadership_vacant().await,
            Err(MemberError::Registry(error)) => {
                tracing::warn!(error = &error as &dyn Error, "cannot stand for election");
                backoff.wait().await;
            }
            Err(error) => return Err(error),
        }
    }
}

async fn resign(leadership: Leadership) {
    match leadership.resign().await {
        Ok(()) => tracing::info!("resigned as leader"),
        Err(error) => tracing::warn!(
            error = &error as &dyn Error,
            "cannot resign as leader; the leadership ends with the machine's lease"
        ),
    }
}
