//! Configures Podman on the machines of a lab.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::network::LabNetwork;
use crate::release::Release;
use crate::root::write;
use crate::shell;

const REGISTRY_PORT: u16 = 5000;

/// The machines' containers.conf. It turns off keyrings and the limit on processes, because the
/// host gives the machines neither keyrings nor the cgroup controller `pids`. The steps of a build
/// would ask for higher resource limits than the host may allow.
pub(crate) const CONFIGURATION: &str = "[containers]\nkeyring=false\npids_limit=0\n\
    default_ulimits=[\"nofile=4096:4096\", \"nproc=8192:8192\"]\n";

/// Lets the podman of a new machine run in the lab, and pull from its registry.
pub(crate) fn configure(root: &Path, release: &Release) -> Result<()> {
    let mut copy = Command::new("cp");
    shell::read(
        copy.arg("-r")
            .arg(release.path("/etc/containers"))
            .arg(root.join("etc")),
    )?;
    fs::create_dir_all(root.join("var/tmp"))?;
    let registry = format!(
        "[[registry]]\nlocation=\"{}\"\ninsecure=true\n",
        registry_address()
    );
    write(root, "etc/containers/registries.conf.d/lab.conf", &registry)?;
    write(root, "etc/containers/containers.conf", CONFIGURATION)?;
    write(
        root,
        "etc/resolv.conf",
        &format!("nameserver {}\n", LabNetwork::ADDRESS),
    )
}

/// The address and port of the lab's image registry.
pub(crate) fn registry_address() -> String {
    format!("{}:{REGISTRY_PORT}", LabNetwork::ADDRESS)
}
