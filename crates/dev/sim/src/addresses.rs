//! The service that gives a machine the address of a unit, without a network.
//!
//! It checks the invariant that no two machines have an address at the same time.
//!
//! A grant is a file in which fleetd allows the machine to have an address for a limited time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use address::{AddressFiles, Report};
use fake_systemd::Notifier;
use model::MachineId;
use model::address::address_of_service;
use os::time::boot_time;
use tokio::time::{Instant, sleep};

use crate::trace::Trace;

/// How long the service waits for fleetd to ask for the address.
const UNWANTED_TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses between two looks at the grant, without and with the address.
const WAITING_PAUSE: Duration = Duration::from_millis(200);
const HOLDING_PAUSE: Duration = Duration::from_secs(1);

/// The services that have added an address. Clones refer to the same network.
#[derive(Debug, Clone)]
pub(crate) struct Addresses {
    holders: Arc<Mutex<BTreeMap<(IpAddr, MachineId), AddressFiles>>>,
    trace: Trace,
}

/// An address on a machine, until it is dropped.
struct Added {
    addresses: Addresses,
    key: (IpAddr, MachineId),
}

impl Addresses {
    pub(crate) fn new(trace: Trace) -> Addresses {
        let holders = Arc::default();
        Addresses { holders, trace }
    }

    /// Does what `fleetd hold-address` does. Returns if the service fails.
    pub(crate) async fn hold(self, machine: MachineId, files: AddressFiles, service: Notifier) {
        let Some(ip) = address_of_service(service.unit()) else {
            return;
        };
        let (started_at, mut is_ready, mut added) = (Instant::now(), false, None);
        loop {
            let grant = files.read_grant(ip);
            if grant.is_none() && !is_ready && started_at.elapsed() > UNWANTED_TIMEOUT {
                return;
            }
            if grant
                .as_ref()
                .is_none_or(|grant| !grant.is_valid(boot_time()))
            {
                added = None;
            } else if added.is_none() {
                added = Some(self.add(ip, &machine, &files));
            }
            if !is_ready && (added.is_some() || grant.is_some_and(|grant| grant.start_first)) {
                is_ready = true;
                service.ready();
            }
            let has_address = added.is_some();
            sleep(if has_address {
                HOLDING_PAUSE
            } else {
                WAITING_PAUSE
            })
            .await;
        }
    }

    /// The machines that have an address: the kernel removes it when its lifetime is over.
    pub(crate) fn machines_with(&self, ip: IpAddr) -> Vec<MachineId> {
        let is_granted = |files: &AddressFiles| {
            files
                .read_grant(ip)
                .is_some_and(|it| it.is_valid(boot_time()))
        };
        let holders = self.lock();
        let holders = holders
            .iter()
            .filter(|(key, files)| key.0 == ip && is_granted(files));
        holders.map(|((_, machine), _)| machine.clone()).collect()
    }

    fn add(&self, ip: IpAddr, machine: &MachineId, files: &AddressFiles) -> Added {
        self.trace.log(format_args!("{machine} adds {ip}"));
        if let Some(other) = self.machines_with(ip).first() {
            let violation = format_args!("{machine} adds {ip} while {other} has it");
            self.trace.record_violation(violation);
        }
        let report = Report::new(true, "");
        if let Err(error) = files.write_report(ip, &report) {
            let violation = format_args!("{machine} cannot report {ip}: {error}");
            self.trace.record_violation(violation);
        }
        let key = (ip, machine.clone());
        self.lock().insert(key.clone(), files.clone());
        let addresses = self.clone();
        Added { addresses, key }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(IpAddr, MachineId), AddressFiles>> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Added {
    fn drop(&mut self) {
        if let Some(files) = self.addresses.lock().remove(&self.key) {
            files.forget(self.key.0);
        }
    }
}
