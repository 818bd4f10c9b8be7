//! Docker on the machines of a lab: a script that stands in for it, or the real engine.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::network::LabNetwork;
use crate::root::write;

/// Installs the script that stands in for docker, enough for unit files that run a container.
pub(crate) fn install_stand_in(root: &Path) -> Result<()> {
    write(root, "usr/bin/docker", include_str!("../stand-ins/docker"))?;
    let program = root.join("usr/bin/docker");
    fs::set_permissions(&program, Permissions::from_mode(0o755))
        .with_context(|| format!("making {} executable", program.display()))?;
    let unit = include_str!("../stand-ins/docker.service");
    write(root, "etc/systemd/system/docker.service", unit)
}

/// Makes the host's docker fetch the images of Docker Hub from a registry in the lab, at port 5000.
pub(crate) fn configure_engine(root: &Path) -> Result<()> {
    let folder = root.join("etc/docker");
    fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
    let registry = format!("{}:5000", LabNetwork::ADDRESS);
    let configuration = format!(
        r#"{{"registry-mirrors": ["http://{registry}"], "insecure-registries": ["{registry}"]}}"#
    );
    write(root, "etc/docker/daemon.json", &configuration)
}

/// Lets systemd-nspawn permit what docker and podman need: keyrings, BPF programs, and settings in
/// `/proc/sys/net`.
pub(crate) fn permit_engine(nspawn: &mut Command) {
    nspawn
        .args(["--system-call-filter=add_key keyctl bpf"])
        .arg("--capability=CAP_IPC_LOCK")
        .env("SYSTEMD_NSPAWN_API_VFS_WRITABLE", "network");
}
