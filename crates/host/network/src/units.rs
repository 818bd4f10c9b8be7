//! Installs and removes the services of the network. They start at boot, before fleetd and its units.

use std::path::{Path, PathBuf};
use std::{fs, io};

use model::network::INTERFACE;
use os::command;
use os::program::{Run, own_program};

use crate::{COMMAND_TIMEOUT, NetworkFiles};

const SERVICE: &str = "fleet:network.service";
/// Runs wireguard-go. An upgrade leaves it running, because its end would remove the interface.
pub(crate) const USERSPACE_SERVICE: &str = "fleet:wireguard.service";

/// Starts the service, or replaces that of another release. Returns when it has tried to set the
/// network up.
///
/// # Errors
/// A file cannot be written, or the service does not start.
pub async fn install(files: NetworkFiles) -> io::Result<()> {
    let mut verb = "start";
    for (name, text) in units(files) {
        if !fs::read_to_string(path(name)).is_ok_and(|it| it == text) {
            os::file::replace_durably(&path(name), text, 0o644)?;
            verb = "restart";
        }
    }
    let link = boot_link();
    link.parent().map_or(Ok(()), fs::create_dir_all)?;
    os::file::replace_link(&link, path(SERVICE))?;
    if verb == "restart" {
        systemctl(&["daemon-reload"]).await?;
    }
    systemctl(&[verb, SERVICE]).await
}

/// Removes the network from this machine, if it has one.
///
/// # Errors
/// A file cannot be removed, or the service fails.
pub async fn uninstall(files: NetworkFiles) -> io::Result<()> {
    if files.mesh().exists() {
        os::file::remove(files.mesh().path)?;
    }
    if !path(SERVICE).exists() {
        return Ok(());
    }
    // without the mesh, the service is ready when it has removed the interface, the route and the table
    systemctl(&["restart", SERVICE]).await?;
    systemctl(&["stop", SERVICE, USERSPACE_SERVICE]).await?;
    for file in [
        files.ports().path,
        files.holders().path,
        boot_link(),
        path(SERVICE),
        path(USERSPACE_SERVICE),
    ] {
        os::file::remove(file)?;
    }
    systemctl(&["daemon-reload"]).await
}

pub(crate) async fn systemctl(arguments: &[&str]) -> io::Result<()> {
    command!("systemctl")
        .args(arguments)
        .run(COMMAND_TIMEOUT)
        .await
        .map(drop)
}

fn path(name: &str) -> PathBuf {
    Path::new("/etc/systemd/system").join(name)
}

fn boot_link() -> PathBuf {
    path("multi-user.target.wants").join(SERVICE)
}

/// The version makes an upgrade restart the service.
fn units(files: NetworkFiles) -> [(&'static str, String); 2] {
    let program = own_program().display().to_string().replace('%', "%%");
    let (version, report) = (env!("CARGO_PKG_VERSION"), files.report().path);
    let unit = |description: &str, options: String| {
        format!(
            "# written by fleetd {version}\n\
             [Unit]\nDescription={description}\nConditionPathExists={program}\n\
             After=network-pre.target\nBefore=network.target fleet.service\nStartLimitIntervalSec=0\n\
             [Service]\n{options}\nTimeoutStartSec=25\nOOMScoreAdjust=-900\nCPUWeight=1000\n\
             CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE\n\
             NoNewPrivileges=yes\nProtectSystem=full\nProtectHome=read-only\n"
        )
    };
    let service = format!(
        "Type=notify\nExecStart={program} run-network\nExecStopPost=rm -f {}\n\
         Restart=always\nRestartSec=1",
        report.display()
    );
    // it forks when the interface and its control socket exist
    let userspace = format!("Type=forking\nExecStart=wireguard-go {INTERFACE}");
    [
        (
            USERSPACE_SERVICE,
            unit("WireGuard for a kernel that lacks it", userspace),
        ),
        (SERVICE, unit("Network of the cluster", service)),
    ]
}
