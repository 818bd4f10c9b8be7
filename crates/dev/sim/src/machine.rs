//! A simulated machine: its systemd, its disk, its link to the store, and its fleetd.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use address::AddressFiles;
use agent::{CredentialResult, CredentialSource};
use anyhow::{Context as _, Result};
use fake_systemd::{EndedInvocation, FakeSystemd, Invocation};
use fleetd::config::Config;
use fleetd::daemon::{Daemon, Parts, Shutdown};
use fleetd::lease::{self, Grants, MAX_ABSENCE};
use futures_util::future::{BoxFuture, FutureExt as _};
use model::credentials::UsedCredential;
use model::{Machine, MachineId};
use records::Registry;
use systemd::{Bus, Systemd as _, Tools};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use unitfile::UnitName;

use crate::addresses::Addresses;
use crate::disk::Disk;
use crate::freezable::FreezableSystemd;
use crate::network::Link;
use crate::units;

/// `etcd_key_prefix=` of the cluster.
pub(crate) const KEY_PREFIX: &str = "/fleet/";
/// fleetd's default `etcd_request_timeout=`.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A simulated machine.
pub(crate) struct SimMachine {
    pub(crate) id: MachineId,
    pub(crate) link: Link,
    pub(crate) address: String,
    pub(crate) metadata: BTreeMap<String, String>,
    /// When a fault last disturbed the machine.
    pub(crate) last_disturbed: Instant,
    ttl: Duration,
    /// The length of a second by the machine's own clock.
    clock_scale: f64,
    hardware_id: String,
    boot_count: u32,
    pub(crate) disk: Disk,
    addresses: Addresses,
    systemd: FakeSystemd,
    /// How many runs of each unit have ended.
    ended_runs: BTreeMap<UnitName, u32>,
    history: Vec<EndedInvocation>,
    /// The invocations that ended in power losses.
    ended_by_power_loss: Vec<EndedInvocation>,
    /// Whether fleetd is restarted when it is not running, as systemd does.
    fleetd_enabled: bool,
    fleetd: Option<Fleetd>,
    /// The renewals of `fleet:lease.service`, and those of the next fleetd before its agent runs.
    lease_service: Option<AbortOnDropHandle<()>>,
    frozen: bool,
}

/// A running fleetd.
struct Fleetd {
    daemon: Daemon,
    systemd: Arc<FreezableSystemd>,
    /// The connection that its API uses.
    registry: Registry,
}

/// The cluster's credentials, which are in its records.
#[derive(Debug)]
struct Credentials(Registry);

impl CredentialSource for Credentials {
    fn read<'a>(&'a self, credential: &'a UsedCredential) -> BoxFuture<'a, CredentialResult> {
        let value = async {
            self.0.ping().await?;
            Ok(Some(credential.name.clone().into_bytes()))
        };
        value.boxed()
    }
}

impl SimMachine {
    /// Boots a machine without fleetd. Its disk is a subdirectory of `disks`.
    pub(crate) fn boot(
        id: MachineId,
        link: Link,
        ttl: Duration,
        clock_scale: f64,
        disks: &Path,
        addresses: Addresses,
    ) -> SimMachine {
        let disk = Disk::new(disks.join(id.as_str()));
        let systemd = boot_systemd(&id, &disk, clock_scale, &addresses);
        SimMachine {
            hardware_id: id.to_string(),
            id,
            link,
            address: String::new(),
            metadata: BTreeMap::new(),
            last_disturbed: Instant::now(),
            ttl,
            clock_scale,
            boot_count: 1,
            disk,
            addresses,
            systemd,
            ended_runs: BTreeMap::new(),
            history: Vec::new(),
            ended_by_power_loss: Vec::new(),
            fleetd_enabled: false,
            fleetd: None,
            lease_service: None,
            frozen: false,
        }
    }

    /// Boots a computer with this machine's ID and configuration, without fleetd and without unit files.
    pub(crate) fn copy(&self, name: &MachineId, link: Link) -> SimMachine {
        let disks = self.disk.parent();
        let addresses = self.addresses.clone();
        SimMachine {
            id: self.id.clone(),
            metadata: self.metadata.clone(),
            ..SimMachine::boot(
                name.clone(),
                link,
                self.ttl,
                self.clock_scale,
                disks,
                addresses,
            )
        }
    }

    /// Starts fleetd, and restarts it from now on until [`stop_fleetd`](Self::stop_fleetd).
    pub(crate) async fn start_fleetd(&mut self) {
        self.fleetd_enabled = true;
        self.restart_fleetd_if_down().await;
    }

    /// Starts fleetd if it should run and does not. If the start fails, for example because systemd
    /// is unreachable, a later call tries again.
    pub(crate) async fn restart_fleetd_if_down(&mut self) {
        if self.fleetd_enabled && !self.runs_fleetd() {
            self.fleetd = self.try_start_fleetd().await.ok();
        }
    }

    async fn try_start_fleetd(&self) -> Result<Fleetd> {
        let channel = self.link.channel(REQUEST_TIMEOUT);
        let registry = Registry::from_channel(channel, KEY_PREFIX, REQUEST_TIMEOUT).await?;
        let systemd = Arc::new(FreezableSystemd::new(self.systemd.clone()));
        let parts = Parts {
            config: Config {
                agent_ttl: Some(self.ttl),
                ..Config::default()
            },
            machine: self.registration(),
            registry: registry.clone(),
            systemd: systemd.clone(),
            tools: Tools::new(Bus::System),
            directories: self.disk.directories(),
            content_dir: None,
            has_real_machine: false,
            listeners: Vec::new(),
            cluster: None,
        };
        let credentials = Arc::new(Credentials(registry.clone()));
        let daemon = Daemon::start_with_credentials(parts, Some(credentials)).await;
        let daemon = daemon.context("starting fleetd")?;
        Ok(Fleetd {
            daemon,
            systemd,
            registry,
        })
    }

    /// Stops fleetd if it runs. [`Shutdown::KeepUnits`] has the effect of SIGKILL: its tasks end
    /// wherever they are.
    pub(crate) async fn stop_fleetd(&mut self, shutdown: Shutdown) {
        (self.fleetd_enabled, self.lease_service) = (false, None);
        if let Some(fleetd) = self.fleetd.take() {
            self.set_frozen(false);
            if shutdown != Shutdown::KeepUnits {
                fleetd.systemd.hang_after(None);
            }
            fleetd.daemon.stop(shutdown).await;
            self.systemd.disconnect();
        }
    }

    /// Ends fleetd as a restart does. Its lease lasts until the next fleetd has taken it over.
    pub(crate) async fn begin_restart(&mut self) {
        let Some(fleetd) = &self.fleetd else { return };
        let (systemd, machine) = (self.systemd.clone(), self.registration());
        let grants = Grants {
            guard: fleetd.daemon.agent().fence().guard_files().clone(),
            addresses: AddressFiles::new(self.disk.directories().addresses),
            uptime: Arc::new(move || systemd.uptime()),
        };
        let registry = fleetd.registry.clone();
        self.stop_fleetd(Shutdown::KeepUnits).await;
        self.lease_service = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let _ = timeout(
                MAX_ABSENCE,
                lease::renew_inherited(&registry, &machine, &grants),
            )
            .await;
        })));
    }

    /// Cuts the power: only the disk survives. The machine boots at once, without fleetd, and uses
    /// `new_link` from then on.
    pub(crate) async fn lose_power(&mut self, new_link: Link) -> Result<()> {
        // the store must not notice that the old connections have ended
        let old_link = std::mem::replace(&mut self.link, new_link);
        old_link.update(|link| link.requests_blocked = true);
        self.stop_fleetd(Shutdown::KeepUnits).await;
        self.boot_count += 1;
        self.systemd().lose_power();
        let ended = self.systemd().take_ended();
        self.ended_by_power_loss.extend(ended);
        self.systemd = boot_systemd(&self.id, &self.disk, self.clock_scale, &self.addresses);
        let cleared = self.disk.clear_runtime_directories();
        cleared.context("clearing the runtime directories")
    }

    /// Lets fleetd hang after this many more requests to systemd and replies from it.
    pub(crate) fn hang_after(&self, messages: u64) {
        if let Some(fleetd) = &self.fleetd {
            fleetd.systemd.hang_after(Some(messages));
        }
    }

    /// Waits until fleetd hangs.
    pub(crate) async fn hung(&self) {
        if let Some(fleetd) = &self.fleetd {
            fleetd.systemd.hung().await;
        }
    }

    /// Suspends fleetd (SIGSTOP) or lets it continue (SIGCONT). Its timers keep running, but while
    /// it is frozen it neither sends nor receives anything.
    pub(crate) fn set_frozen(&mut self, frozen: bool) {
        self.frozen = frozen;
        if let Some(fleetd) = &self.fleetd {
            fleetd.systemd.set_frozen(frozen);
        }
        self.link.update(|link| link.endpoint_frozen = frozen);
    }

    /// Whether fleetd is suspended.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Makes fleetd reload its configuration.
    pub(crate) fn reload_fleetd(&self) {
        if let Some(fleetd) = &self.fleetd {
            fleetd.daemon.reload(self.registration(), Some(self.ttl));
        }
    }

    /// The registry that this machine's API writes to; `None` if fleetd does not answer.
    pub(crate) fn api(&self) -> Option<&Registry> {
        let fleetd = self.fleetd.as_ref().filter(|_| !self.frozen)?;
        Some(&fleetd.registry)
    }

    /// Whether fleetd runs, frozen or not.
    pub(crate) fn runs_fleetd(&self) -> bool {
        self.fleetd.is_some()
    }

    /// The machine's systemd.
    pub(crate) fn systemd(&self) -> &FakeSystemd {
        &self.systemd
    }

    /// The running units of the cluster with their invocations.
    pub(crate) fn running(&self) -> BTreeMap<UnitName, Invocation> {
        let mut running = self.systemd.running();
        running.retain(|unit, _| !units::belongs_to_fleetd(unit));
        running
    }

    /// The invocations that have ended since the previous call.
    pub(crate) fn take_ended_invocations(&mut self) -> Vec<EndedInvocation> {
        let mut ended = std::mem::take(&mut self.ended_by_power_loss);
        ended.append(&mut self.systemd().take_ended());
        ended.retain(|run| !units::belongs_to_fleetd(&run.unit));
        self.history.extend_from_slice(&ended);
        for run in &ended {
            *self.ended_runs.entry(run.unit.clone()).or_default() += 1;
        }
        ended
    }

    /// The invocations that were [taken](Self::take_ended_invocations).
    pub(crate) fn history(&self) -> &[EndedInvocation] {
        &self.history
    }

    /// How many runs of each unit were [taken](Self::take_ended_invocations).
    pub(crate) fn ended_runs(&self) -> &BTreeMap<UnitName, u32> {
        &self.ended_runs
    }

    pub(crate) fn registration(&self) -> Machine {
        let networks = Vec::from_iter(units::NETWORK.parse().ok());
        Machine {
            networks: Some([("eth0".to_owned(), networks)].into()),
            address: self.address.clone(),
            metadata: self.metadata.clone(),
            version: "1.0.0".to_owned(),
            hardware_id: self.hardware_id.clone(),
            boot_id: format!("{}-boot-{}", self.hardware_id, self.boot_count),
            ..Machine::new(self.id.clone())
        }
    }
}

fn boot_systemd(
    id: &MachineId,
    disk: &Disk,
    clock_scale: f64,
    addresses: &Addresses,
) -> FakeSystemd {
    let directories = disk.directories();
    let files = AddressFiles::new(directories.addresses);
    let (id, addresses) = (id.clone(), addresses.clone());
    let hold = move |service| addresses.clone().hold(id.clone(), files.clone(), service);
    FakeSystemd::boot(&directories.units)
        .with_clock_scale(clock_scale)
        .with_notify_program(hold)
}
