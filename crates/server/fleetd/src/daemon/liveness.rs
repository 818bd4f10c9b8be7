//! Finds out whether the loops of the daemon still work, for systemd's watchdog.
//!
//! Only a stuck loop fails the check. If another machine or program does not answer, a restart of
//! fleetd would not help.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ::agent::Agent;
use records::Registry;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::membership::MembershipReceiver;

/// Pause between two looks at an overdue lease.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for the records to answer. A lease cannot be renewed while they do not.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks the loops of a daemon.
pub(super) struct Liveness {
    pub(super) agent: Arc<Agent>,
    pub(super) memberships: MembershipReceiver,
    pub(super) registry: Registry,
    /// A unix socket of the API.
    pub(super) api_socket: Option<PathBuf>,
    /// Cancelled when the API stops.
    pub(super) api_closing: CancellationToken,
}

impl Liveness {
    /// Returns when all loops have shown that they work.
    pub(super) async fn check(&self) {
        tokio::join!(
            self.agent.responds(),
            self.api_closing.run_until_cancelled(self.api_responds()),
            self.lease_is_renewed()
        );
    }

    async fn api_responds(&self) {
        let Some(path) = &self.api_socket else {
            return;
        };
        let request = async {
            let mut stream = UnixStream::connect(path).await?;
            stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n").await?;
            stream.read_u8().await
        };
        match request.await {
            // nobody takes connections from the socket's queue
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::future::pending().await,
            // an operator may have deleted the socket
            Err(error) => tracing::debug!(%error, "cannot check the API"),
            Ok(_) => {}
        }
    }

    /// Waits while the lease is not renewed although the records answer.
    async fn lease_is_renewed(&self) {
        let is_overdue = || {
            let membership = self.memberships.borrow();
            membership.as_ref().is_some_and(|it| it.is_overdue())
        };
        while is_overdue() {
            let answer = timeout(REGISTRY_TIMEOUT, self.registry.ping()).await;
            if !matches!(answer, Ok(Ok(_))) {
                return;
            }
            sleep(LEASE_CHECK_INTERVAL).await;
        }
    }
}
