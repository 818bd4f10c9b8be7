//! Runs the engine, which campaigns for the cluster's leadership while the machine is a member.
//!
//! "Engine" is fleet 1.0's name for the role that the crate `leader` implements.

use std::convert::Infallible;

use records::Registry;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::membership::{MembershipReceiver, membership_changed, next_membership};

/// Restarts the engine for each membership. A membership lasts as long as the machine's lease.
#[derive(Clone)]
pub(crate) struct EngineRunner {
    pub(crate) registry: Registry,
    pub(crate) memberships: MembershipReceiver,
    pub(crate) options: leader::Options,
    pub(crate) status: watch::Sender<leader::Status>,
    /// Cancelled when the engine must give up its leadership.
    pub(crate) resign: CancellationToken,
}

impl EngineRunner {
    /// Returns when the engine has resigned.
    pub(crate) async fn run(mut self) -> Result<(), Infallible> {
        loop {
            let membership = next_membership(&mut self.memberships).await;
            let mut changes = self.memberships.clone();
            let engine = leader::run(
                &self.registry,
                &membership,
                &self.options,
                &self.status,
                &self.resign,
            );
            tokio::select! {
                result = engine => match result {
                    Ok(()) => return Ok(()),
                    Err(error) => tracing::debug!(%error, "engine waits for the next membership"),
                },
                () = membership_changed(&mut changes) => continue,
            }
            membership_changed(&mut self.memberships).await;
        }
    }
}

/// With `disable_engine`: ends a leadership that the previous process has left on the machine's lease.
/// No other machine would lead otherwise.
pub(super) async fn stay_follower(
    mut memberships: MembershipReceiver,
) -> Result<(), records::Error> {
    loop {
        next_membership(&mut memberships).await.resign().await?;
        membership_changed(&mut memberships).await;
    }
}
