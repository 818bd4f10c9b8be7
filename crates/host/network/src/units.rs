//! Installs and removes the services of the network. They start at boot, before fleetd and its units.

use std::io;

use model::network::INTERFACE;
use model::own_service::{NETWORK, WIREGUARD};
use os::program::own_program;
use systemd::own_services::{self, Definition, systemctl};

use crate::NetworkFiles;

/// Starts the service, or replaces that of another release. Returns when it has tried to set the
/// network up.
///
/// # Errors
/// A file cannot be written, or the service does not start.
#[boxed::future]
pub async fn install(files: NetworkFiles) -> io::Result<()> {
    own_services::install(&definitions(files)).await?;
    own_services::start_at_boot(NETWORK)?;
    systemctl(&["start", NETWORK.name]).await
}

/// Removes the network from this machine, if it has one.
///
/// # Errors
/// A file cannot be removed, or the service fails.
#[boxed::future]
pub async fn uninstall(files: NetworkFiles) -> io::Result<()> {
    if files.mesh().exists() {
        files.mesh().remove()?;
    }
    if !own_services::is_installed(NETWORK) {
        return Ok(());
    }
    // without the file of members, the service removes the interface, the route and the nftables
    // table before it reports that it is ready
    systemctl(&["restart", NETWORK.name]).await?;
    files.ports().remove()?;
    files.receipts().remove()?;
    files.holders().remove()?;
    files.used_range().remove()?;
    own_services::uninstall(&[WIREGUARD, NETWORK]).await
}

/// The unit files of the network. `DefaultDependencies=no` keeps the services running during a
/// shutdown, because nftables.service flushes the rules while units may still run.
pub fn definitions(files: NetworkFiles) -> Vec<Definition> {
    let program = own_program().display().to_string().replace('%', "%%");
    let (version, report) = (env!("CARGO_PKG_VERSION"), files.report());
    let unit = |description: &str, options: String| {
        format!(
            "# written by fleetd {version}\n\
             [Unit]\nDescription={description}\nConditionPathExists={program}\n\
             DefaultDependencies=no\nAfter=sysinit.target network-pre.target\n\
             Before=network.target fleet.service\nStartLimitIntervalSec=0\n\
             [Service]\n{options}\nTimeoutStartSec=25\nOOMScoreAdjust=-900\nCPUWeight=1000\n\
             CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE\n\
             NoNewPrivileges=yes\nProtectSystem=full\nProtectHome=read-only\n"
        )
    };
    let service = format!(
        "Type=notify\nExecStart={program} run-network\nExecStopPost=rm -f {}\n\
         Restart=always\nRestartSec=1",
        report.path().display()
    );
    // it forks when the interface and its control socket exist
    let userspace = format!(
        "Type=forking\nEnvironment=LOG_LEVEL=error\nTimeoutStopSec=2\nExecStart=wireguard-go {INTERFACE}"
    );
    vec![
        Definition {
            service: WIREGUARD,
            text: unit("WireGuard for a kernel that lacks it", userspace),
        },
        Definition {
            service: NETWORK,
            text: unit("Network of the cluster", service),
        },
    ]
}
