//! Starts `fleet:lease.service`, and tells it what it needs.
//!
//! That service renews the machine's lease while fleetd restarts. One file controls it: the service
//! takes over when fleetd's lock on the file ends. It exits when the file is replaced (it is
//! *relieved* by the next fleetd) or deleted (it is *dismissed*).

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use dns::NameFiles;
use fence_guard::GuardFiles;
use front::RouteKeeper;
use model::own_service::LEASE;
use model::{Machine, MachineId};
use os::program::own_program;
use serde::{Deserialize, Serialize};
use systemd::own_services::{start_transient, systemctl};

use crate::config::Config;
use crate::paths::Paths;
use crate::registry_connection::etcd_options;

/// The file with the [`Handoff`]. fleetd locks it, so the kernel tells the service when fleetd has ended.
pub(super) const PATH: &str = "/run/fleet/lease.json";

/// A link to the program of the latest fleetd, which an upgrade may have moved.
const PROGRAM: &str = "/run/fleet/fleetd";

/// The service is as urgent and as confined as fleetd. systemd 239 must know each property.
const PROPERTIES: [&str; 20] = [
    "Description=Keeps this machine's fleet lease while fleetd restarts",
    "After=network.target dbus.service",
    "StartLimitIntervalSec=0",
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
    /// Whether the fence guard is that of 1.5, which cannot pause the writers of a volume.
    #[serde(default)]
    pub(crate) has_earlier_guard: bool,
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
            has_earlier_guard: false,
        }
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
    _lock: File,
}

impl LeaseService {
    /// Relieves the service of the previous fleetd, and starts one of this release. Call this when the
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
        // systemd keeps the service of an earlier fleetd loaded while fenced units refer to it
        if systemctl(&["restart", LEASE.name]).await.is_err() {
            start_transient(LEASE, &PROPERTIES, &[PROGRAM, "keep-lease"].map(Path::new)).await?;
        }
        Ok(LeaseService { _lock: file })
    }

    /// Whether a fleetd has asked the service to take its place, and has not dismissed it.
    pub(crate) fn is_engaged() -> bool {
        Path::new(PATH).exists()
    }

    /// Lets the lease end with fleetd.
    pub(crate) fn dismiss() {
        if let Err(error) = os::file::remove(PATH) {
            tracing::warn!(%error, "cannot dismiss {}", LEASE.name);
        }
    }
}
