//! Bare machines as a provider hands them over, and the packages that their administrator has built.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use integration::{Lab, Machine};

use super::guide;
use crate::packages::{build_package, manager};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Adds the user alice, with the password `$1` for sudo and the SSH key `$2`.
const ADD_ALICE: &str = r#"
    useradd --create-home --shell /bin/bash --groups sudo alice
    printf 'alice:%s\n' "$1" | chpasswd
    mkdir /home/alice/.ssh
    echo "$2" >/home/alice/.ssh/authorized_keys
"#;

/// Runs a script on a terminal, and returns what it has printed.
pub(crate) fn sh(machine: &Machine, script: &str) -> Result<String> {
    guide::run(machine, &format!("set -e; {script}"), "")
}

/// Builds the package for servers in `/mnt/shared`, and returns its path on the host. The lab's
/// repository gets all that it needs, and the `others`.
pub(crate) fn offer_flotilla(lab: &Lab, others: &str) -> Result<PathBuf> {
    let machine = lab.machine("m1")?;
    build_package(machine, VERSION, "deb")?;
    let package = machine
        .shared_storage()
        .join(format!("flotilla_{VERSION}_amd64.deb"));
    let mut packages = Vec::from_iter(others.split_whitespace().map(PathBuf::from));
    packages.push(package.clone());
    lab.offer_packages(&packages)?;
    Ok(package)
}

/// Installs packages of the lab's repository.
pub(crate) fn install(machine: &Machine, packages: &str) -> Result<()> {
    sh(machine, &format!("apt-get -qq update; DEBIAN_FRONTEND=noninteractive apt-get -qq install --no-install-recommends {packages} >/dev/null")).map(drop)
}

/// Lets the laptop log in to the servers as alice, whose sudo asks for [`guide::PASSWORD`].
pub(crate) fn admit_alice(laptop: &Machine, servers: &[Machine]) -> Result<()> {
    laptop.write_file("/root/.ssh/config", "User alice\n")?;
    sh(
        laptop,
        "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519",
    )?;
    let key = laptop.read(["cat", "/root/.ssh/id_ed25519.pub"])?;
    for server in servers {
        server.read(["sh", "-ec", ADD_ALICE, "sh", guide::PASSWORD, &key])?;
    }
    Ok(())
}

/// Checks that the package has brought the programs that fleetd calls, and no kernel.
pub(crate) fn ensure_equipped(server: &Machine) -> Result<()> {
    manager(
        server,
        "which ip ss nft wg wireguard-go rsync restic btrfs mkfs.btrfs losetup chattr modprobe",
    )?;
    let installed = manager(server, "dpkg --get-selections")?;
    ensure!(
        !installed.contains("linux-image") && !installed.contains("dkms"),
        "{installed}"
    );
    Ok(())
}
