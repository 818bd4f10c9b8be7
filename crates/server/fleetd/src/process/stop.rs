//! Stops the daemon as systemd intends.

use members::ThisMember;
use systemd::{DbusSystemd, OwnJob, ShutdownInhibitor};
use tokio_util::task::AbortOnDropHandle;

use super::restart::Restart;
use crate::daemon::{Daemon, Shutdown};
use crate::embedded_store::{EmbeddedStore, StoreError};
use crate::notify;
use crate::signals::Signals;

/// What other machines use while the daemon stops.
pub(super) struct Servers {
    pub(super) store: Option<EmbeddedStore>,
    pub(super) member: Option<ThisMember>,
    pub(super) restart: Restart,
}

pub(super) async fn stop(
    daemon: Daemon,
    mut servers: Servers,
    shutdown: Shutdown,
) -> Result<(), StoreError> {
    // the text of fleet 1.0, which operators' alerts look for
    tracing::info!(?shutdown, "Gracefully shutting down");
    servers.restart.dismiss_unless_begun();
    let leaves = shutdown != Shutdown::KeepUnits;
    let leaving_store = servers.store.as_ref().filter(|_| leaves);
    if let Some(store) = leaving_store {
        store.store().announce_departure();
    }
    let extension =
        leaves.then(|| AbortOnDropHandle::new(tokio::spawn(notify::extend_stop_timeout())));
    daemon.stop(shutdown).await;
    drop((extension, servers.restart));
    if let Some(store) = leaving_store {
        store.store().hand_over_vote().await;
    }
    let closed = match servers.store {
        Some(store) => store.close().await,
        None => Ok(()),
    };
    if let Some(member) = servers.member {
        member.port.stop().await;
    }
    closed
}

/// Decides what happens to the units: a restart of fleetd keeps them, everything else hands them
/// over.
pub(super) async fn requested_shutdown(systemd: &DbusSystemd) -> Shutdown {
    match systemd.own_job().await {
        Ok(Some(OwnJob::Restart)) => Shutdown::KeepUnits,
        Ok(Some(OwnJob::Stop | OwnJob::Shutdown) | None) => Shutdown::HandOver,
        Err(error) => {
            // stopping the units needs systemd as well
            let error: &dyn std::error::Error = &error;
            tracing::warn!(
                error,
                "cannot determine why fleetd stops: units keep running"
            );
            Shutdown::KeepUnits
        }
    }
}

/// Waits after the units were handed over, until systemd stops fleetd. If the process ended
/// earlier, systemd would restart it.
///
/// Returns as well when the shutdown was cancelled: the restarted fleetd then joins the cluster
/// again.
pub(super) async fn wait_for_machine_shutdown(signals: &mut Signals, inhibitor: ShutdownInhibitor) {
    tokio::select! {
        () = signals.stop() => {}
        () = inhibitor.release() => tracing::info!("shutdown of the machine was cancelled: restarting"),
    }
}
