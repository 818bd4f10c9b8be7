//! Closes the front of a machine that leaves the cluster.

use std::time::Duration;

use dns::NameFiles;
use os::command;
use os::program::Run;

use crate::{PATIENCE, caddy, written_routes};

/// Why a machine leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// fleetd is stopped.
    Stop,
    /// The machine shuts down, and its units start elsewhere.
    Shutdown,
    /// The machine shuts down, and no other machine takes its units.
    ShutdownWithoutHandover,
}

/// Closes the front after the machine's units have stopped. Deletes the private keys unless the
/// machine shuts down: a stopped fleetd would not learn of its removal from the cluster.
#[boxed::future]
pub async fn leave(names: &NameFiles, departure: Departure) {
    if let Some(mut routes) = written_routes(names) {
        // let the guard stop Caddy, because `systemctl stop` would wait until fleetd has ended
        routes.open_until = Duration::ZERO;
        if let Err(error) = names.routes().write(&routes) {
            tracing::warn!(%error, "cannot close the front before its routes expire");
        }
        // Caddy would hold the shutdown up for requests that wait for an instance in vain
        if departure == Departure::ShutdownWithoutHandover && routes.are_all_local() {
            caddy::end_at_once().await;
        }
    }
    if departure != Departure::Stop || caddy::saved_sites().is_none() {
        return;
    }
    // ask systemd as well: without logind, nothing announces a shutdown
    let state = command!("systemctl", "show", "--property=SystemState")
        .run(PATIENCE)
        .await;
    if state.is_ok_and(|state| !state.contains("stopping"))
        && let Err(error) = caddy::delete_keys()
    {
        tracing::error!(%error, "cannot delete the keys of the front");
    }
}
