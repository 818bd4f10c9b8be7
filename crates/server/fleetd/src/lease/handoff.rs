//! Starts `fleet:lease.service`, and tells it what it needs.
//!
//! That service renews the machine's lease while fleetd restarts. One file controls it: the service
//! takes over when fleetd's lock on the file ends. It exits when the next fleetd replaces the file, or
//! when the file is deleted, which *dismisses* it. `process/restart.rs` has the time line.
//!
//! Each of the two watches the other. fleetd touches the file to show that it does not stand still,
//! and the service has a lock to show that it runs.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use address::AddressFiles;
use dns::NameFiles;
use fence_guard::GuardFiles;
use front::RouteKeeper;
use members::{CurrentAccessList, RemoteMembers};
use model::own_service::LEASE;
use model::{Machine, MachineId};
use os::program::own_program;
use records::Registry;
use serde::{Deserialize, Serialize};
use systemd::own_services::{start_transient, systemctl};
use tokio::time::sleep;

use super::renewal::Grants;
use crate::config::Config;
use crate::paths::Paths;
use crate::registry_connection::etcd_options;

/// The file with the [`Handoff`]. fleetd locks it, so the kernel tells the service when fleetd has ended.
pub(super) const PATH: &str = "/run/fleet/lease.json";

/// A link to the program of the latest fleetd, which an upgrade may have moved.
const PROGRAM: &str = "/run/fleet/fleetd";

/// The file that the service locks while it runs.
const PRESENCE_LOCK: &str = "/run/fleet/lease.lock";

/// How often fleetd touches the file with the [`Handoff`].
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// For how long fleetd leaves it to systemd to start the service.
const START_TIME: Duration = Duration::from_secs(2);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The service has the priority and the sandbox of fleetd. systemd 239 must know each property.
const PROPERTIES: [&str; 23] = [
    "Description=Keeps this machine's fleet lease while fleetd restarts",
    "After=network.target dbus.service",
    // so fleetd stops before D-Bus, even with a `fleet.service` that does not say so
    "Before=fleet.service",
    "StartLimitIntervalSec=0",
    "NotifyAccess=main",
    "LimitCORE=0",
    "Restart=on-failure",
    "RestartSec=200ms",
    "Nice=-10",
    "CPUWeight=1000",
    "OOMScoreAdjust=-900",
    "ProtectSystem=full",
    "ProtectHome=yes",
    "PrivateDevices=yes",
    "ProtectKernelModules=yes",
    "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
    "RestrictNamespaces=yes",
    "MemoryDenyWriteExecute=yes",
    "NoNewPrivileges=yes",
    "CapabilityBoundingSet=CAP_DAC_READ_SEARCH",
    "SystemCallArchitectures=native",
    "SystemCallFilter=@system-service",
    "SystemCallErrorNumber=EPERM",
];

/// All that the service knows. It does not read fleet.conf, which may be the reason why fleetd is down.
///
/// A later release may read this, if the service is restarted during an upgrade.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Handoff {
    pub(crate) machine: MachineId,
    pub(crate) boot_id: String,
    pub(crate) key_prefix: String,
    /// None for the embedded store.
    pub(crate) etcd: Option<records::Options>,
    pub(crate) identity: PathBuf,
    pub(crate) cluster_listen: Option<IpAddr>,
    pub(crate) cluster_port: u16,
    /// The lock of fleetd, with its process ID.
    pub(crate) lock: PathBuf,
    pub(crate) runtime_units: PathBuf,
    pub(crate) drop_ins: PathBuf,
    pub(crate) addresses: PathBuf,
    pub(crate) receipts: PathBuf,
    /// The directory of the front's routes.
    pub(crate) names: Option<PathBuf>,
    pub(crate) own_addresses: BTreeSet<IpAddr>,
    /// Whether the machine has no certificate. An identity that is lost later does not set this.
    pub(crate) lacks_identity: bool,
}

impl Handoff {
    pub(crate) fn new(
        paths: &Paths,
        config: &Config,
        machine: &Machine,
        has_store: bool,
        guard: GuardFiles,
    ) -> Handoff {
        Handoff {
            machine: machine.id.clone(),
            boot_id: machine.boot_id.clone(),
            key_prefix: config.etcd_key_prefix.clone(),
            etcd: (!has_store).then(|| etcd_options(config)),
            identity: paths.identity.clone(),
            cluster_listen: config.cluster_listen,
            cluster_port: config.cluster_port,
            lock: paths.lock.clone(),
            runtime_units: guard.runtime_units,
            drop_ins: guard.drop_ins,
            addresses: paths.directories.addresses.clone(),
            receipts: paths.directories.receipts.clone(),
            names: paths
                .directories
                .names
                .as_ref()
                .map(|names| names.path().to_owned()),
            own_addresses: machine.own_addresses.clone(),
            lacks_identity: !paths.identity.exists(),
        }
    }

    pub(super) fn grants(&self) -> Grants {
        Grants {
            guard: GuardFiles {
                runtime_units: self.runtime_units.clone(),
                drop_ins: self.drop_ins.clone(),
            },
            addresses: AddressFiles::new(&self.addresses),
            uptime: Arc::new(os::time::boot_time),
        }
    }

    /// Whether the records exist only in the store of this machine's fleetd.
    pub(super) fn is_whole_cluster(&self) -> bool {
        let members = || CurrentAccessList::load(self.machine.clone(), &self.identity);
        self.etcd.is_none() && (self.lacks_identity || members().is_only_member())
    }

    /// Connects to etcd, or to the stores of other members.
    pub(super) async fn connect(&self) -> io::Result<Registry> {
        let registry = if let Some(options) = &self.etcd {
            Registry::connect(options, &self.key_prefix).await
        } else {
            let others = RemoteMembers::load(&self.identity, &self.machine);
            let stores = others.map_err(io::Error::other)?.stores();
            if stores.is_empty() {
                return Err(io::Error::other("the list of members is missing"));
            }
            Registry::from_channels(stores, &self.key_prefix, REQUEST_TIMEOUT).await
        };
        registry.map_err(io::Error::other)
    }

    /// Returns none on a machine without the cluster's names, which has no front.
    pub(super) fn route_keeper(&self) -> Option<RouteKeeper> {
        let machine = Machine {
            own_addresses: self.own_addresses.clone(),
            ..Machine::new(self.machine.clone())
        };
        let names = NameFiles::new(self.names.as_ref()?);
        Some(RouteKeeper::new(
            machine,
            names,
            self.identity.clone(),
            self.receipts.clone(),
        ))
    }
}

/// The service, while it waits for the end of this process.
pub(crate) struct LeaseService {
    /// The locked file with the [`Handoff`].
    handoff: File,
    presence: File,
}

pub(super) fn open_presence_lock() -> io::Result<File> {
    let mut options = File::options();
    // a user who could open the file could also lock it
    options.append(true).create(true).mode(0o600);
    options.open(PRESENCE_LOCK)
}

impl LeaseService {
    /// Replaces the service of the previous fleetd with one of this release. Call this when the
    /// machine has registered.
    pub(crate) async fn start(handoff: &Handoff) -> io::Result<LeaseService> {
        let new = format!("{PATH}.new");
        os::file::remove(&new)?;
        // it may have the password of etcd
        let mut file = os::file::create(new.as_ref(), 0o600)?;
        file.write_all(&serde_json::to_vec(handoff)?)?;
        // lock before the rename, or the service could take this fleetd for ended
        file.lock()?;
        std::fs::rename(new, PATH)?;
        os::file::replace_link(PROGRAM.as_ref(), own_program())?;
        let service = LeaseService {
            handoff: file,
            presence: open_presence_lock()?,
        };
        tokio::select! {
            started = start_or_restart() => started?,
            never = service.beat() => match never {},
        }
        Ok(service)
    }

    /// Shows the service that fleetd works, and calls `on_running` whenever the service runs.
    /// Returns when the service has ended, and systemd does not start it again.
    pub(crate) async fn attend(&self, on_running: impl Fn() + Sync) {
        let ended = async {
            let mut missing_for = Duration::ZERO;
            while missing_for < START_TIME {
                sleep(HEARTBEAT_INTERVAL).await;
                missing_for += HEARTBEAT_INTERVAL;
                if self.is_running() {
                    missing_for = Duration::ZERO;
                    on_running();
                }
            }
        };
        tokio::select! {
            () = ended => {}
            never = self.beat() => match never {},
        }
    }

    fn is_running(&self) -> bool {
        let is_locked = self.presence.try_lock_shared().is_err();
        let _ = self.presence.unlock();
        is_locked
    }

    async fn beat(&self) -> Infallible {
        loop {
            // ignore a failure: the service then renews the lease beside fleetd
            let _ = self.handoff.set_modified(SystemTime::now());
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Whether a fleetd has asked the service to take its place, and has not dismissed it.
    pub(crate) fn is_requested() -> bool {
        Path::new(PATH).exists()
    }

    /// Lets the lease end with fleetd.
    pub(crate) fn dismiss() {
        if let Err(error) = os::file::remove(PATH) {
            tracing::warn!(%error, "cannot dismiss {}", LEASE.name);
        }
    }
}

async fn start_or_restart() -> io::Result<()> {
    // systemd keeps the service of an earlier fleetd loaded while fenced units refer to it. Neither
    // call may wait for a stop of fleet.service, which in turn waits for this call.
    let restart = ["restart", "--job-mode=ignore-dependencies", LEASE.name];
    if systemctl(&restart).await.is_ok() {
        return Ok(());
    }
    let line = [PROGRAM, "keep-lease"].map(Path::new);
    start_transient(LEASE, &["--no-block"], &PROPERTIES, &line).await
}
