//! Keeps the service of an address running, in the version of this release.

use std::net::IpAddr;
use std::time::Duration;

use address::AddressFiles;
use model::ActiveState;
use model::address::address_service;
use systemd::{Status, Systemd};
use tokio::time::{sleep, timeout};
use unitfile::UnitName;

use crate::failure::with_causes;

/// Pause between two checks of a service that is about to add or remove its address.
pub(super) const CHECK_PAUSE: Duration = Duration::from_millis(10);
/// How long to wait for the end of a service that was killed. A later check starts it otherwise.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// The `fleet-address@.service` of an address that this machine has claimed.
pub(super) struct AddressService<'a> {
    systemd: &'a dyn Systemd,
    files: &'a AddressFiles,
    ip: IpAddr,
    /// Whether an outdated process was killed. That is done only once, because after a downgrade
    /// the next process would be outdated too.
    was_replaced: bool,
}

impl<'a> AddressService<'a> {
    pub(super) fn new(systemd: &'a dyn Systemd, files: &'a AddressFiles, ip: IpAddr) -> Self {
        AddressService {
            systemd,
            files,
            ip,
            was_replaced: false,
        }
    }

    /// Starts the service if it is down and the address `is_needed`. Returns why the machine does not have
    /// the address; empty if it does or will.
    pub(super) async fn check(&mut self, is_needed: impl Fn() -> bool) -> String {
        let ip = self.ip;
        let Some(name) = address_service(ip) else {
            return String::new();
        };
        if !self.was_replaced && self.files.report(ip).is_outdated() {
            self.was_replaced = self.end_outdated(&name).await;
        }
        if self.is_down(&name).await
            && is_needed()
            && let Err(error) = self.systemd.start(&name).await
        {
            return format!("cannot add {ip}: {}", with_causes(&error));
        }
        self.files.report(ip).problem
    }

    /// Kills the process of an earlier release. A stop would remove the address and stop its units; this
    /// way, the kernel keeps the address until the next process takes it over. Returns whether it did.
    async fn end_outdated(&self, name: &UnitName) -> bool {
        // leave a service alone that is not active yet: units that wait for its start would fail
        // with it
        let is_active = |status: Status| status.active_state() == ActiveState::Active;
        if !self.status(name).await.is_some_and(is_active) {
            return false;
        }
        tracing::info!(service = %name, "replacing the process of an earlier release");
        if let Err(error) = self.systemd.kill(name).await {
            tracing::warn!(service = %name, error = with_causes(&error), "cannot end the process");
            return false;
        }
        let ended = async {
            while !self.is_down(name).await {
                sleep(CHECK_PAUSE).await;
            }
        };
        let _ = timeout(KILL_TIMEOUT, ended).await;
        true
    }

    async fn is_down(&self, name: &UnitName) -> bool {
        self.status(name)
            .await
            .is_some_and(|status| !status.is_up())
    }

    /// Reads the status of a service. None if systemd does not answer.
    async fn status(&self, name: &UnitName) -> Option<Status> {
        let status = self.systemd.status(std::slice::from_ref(name)).await;
        status.ok()?.remove(name)
    }
}
