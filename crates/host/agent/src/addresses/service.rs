//! Keeps the service of an address running.

use std::net::IpAddr;
use std::time::Duration;

use address::AddressFiles;
use model::address::address_service;
use systemd::{Status, Systemd};
use unitfile::UnitName;

use crate::failure::with_causes;

/// Pause between two checks of a service that is about to add or remove its address.
pub(super) const CHECK_PAUSE: Duration = Duration::from_millis(10);

/// The `fleet-address@.service` of an address that this machine has claimed.
pub(super) struct AddressService<'a> {
    systemd: &'a dyn Systemd,
    files: &'a AddressFiles,
    ip: IpAddr,
}

impl<'a> AddressService<'a> {
    pub(super) fn new(systemd: &'a dyn Systemd, files: &'a AddressFiles, ip: IpAddr) -> Self {
        AddressService { systemd, files, ip }
    }

    /// Starts the service if it is down and the address `is_needed`. Returns why the machine does not have
    /// the address; empty if it does or will.
    pub(super) async fn check(&self, is_needed: impl Fn() -> bool) -> String {
        let ip = self.ip;
        let Some(name) = address_service(ip) else {
            return String::new();
        };
        if self.is_down(&name).await
            && is_needed()
            && let Err(error) = self.systemd.start(&name).await
        {
            return format!("cannot add {ip}: {}", with_causes(&error));
        }
        self.files.report(ip).problem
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
