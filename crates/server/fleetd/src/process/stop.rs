//! Stops the daemon as systemd intends.

use std::time::Duration;

use members::ThisMember;
use systemd::{DbusSystemd, OwnJob, ShutdownInhibitor};
use tokio_util::task::AbortOnDropHandle;

use super::restart::Restart;
use crate::daemon::{Daemon, Shutdown};
use crate::embedded_store::{EmbeddedStore, StoreError};
use crate::notify;
use crate::signals::Signals;

/// For how long a machine that shuts down waits for D-Bus to return.
const BUS_PATIENCE: Duration = Duration::from_secs(1);

/// What other machines use while the daemon stops.
pub(super) struct Servers {
    pub(super) store: Option<EmbeddedStore>,
    pub(super) member: Option<ThisMember>,
    pub(super) restart: Restart,
}

impl Servers {
    /// Whether this machine is the whole cluster.
    pub(super) fn is_only_machine(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(EmbeddedStore::is_only_machine)
    }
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
        leaves.then(|| AbortOnDropHandle::new(os::task::spawn(notify::extend_stop_timeout())));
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

/// Like [`stop`], but gives up if D-Bus ends first. systemd stops the units by itself then. fleetd
/// would not see that, and would keep their lease for as long as it waits.
pub(super) async fn stop_in_shutdown(
    mut daemon: Daemon,
    servers: Servers,
    shutdown: Shutdown,
    systemd: &DbusSystemd,
) -> Result<(), StoreError> {
    if servers.is_only_machine() {
        daemon.keep_unit_files();
    }
    tokio::select! {
        stopped = stop(daemon, servers, shutdown) => stopped,
        () = systemd.unreachable_for(BUS_PATIENCE) => {
            tracing::warn!("D-Bus has ended: leaving the units to systemd, and the lease to expire");
            Ok(())
        }
    }
}

/// Returns why fleetd stops. A restart keeps the units, and everything else hands them over.
pub(super) async fn own_job(systemd: &DbusSystemd) -> OwnJob {
    match systemd.own_job().await {
        // a signal without a job counts as a stop
        Ok(job) => job.unwrap_or(OwnJob::Stop),
        Err(error) => {
            // Stopping the units needs systemd as well. If this is a shutdown, the lease service is
            // stopped next, and hands the machine's work over.
            let error: &dyn std::error::Error = &error;
            tracing::warn!(
                error,
                "cannot determine why fleetd stops: units keep running"
            );
            OwnJob::Restart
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
