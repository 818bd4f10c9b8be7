//! Debian's package manager on a machine of the lab.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{Lab, Machine, bare, podman, shell};

/// Creates the links that the skipped installation scripts would create, and a root file system for
/// containers in `/srv/box`, with only busybox.
const SET_UP_PODMAN: &str = "
    for name in iptables ip6tables iptables-restore ip6tables-restore; do
        ln -sf xtables-nft-multi /usr/sbin/$name
    done
    install -D /usr/bin/busybox /srv/box/bin/busybox
    mkdir -p /var/tmp";

impl Lab {
    /// Adds packages to the repository of the lab's bare machines, with all that they depend on or
    /// recommend. Each is the name of a Debian package, or the path of a `.deb` on the host.
    ///
    /// As with any repository, a machine finds them after `apt-get update`.
    ///
    /// # Errors
    /// The lab has no bare machines, or apt cannot find or download a package.
    pub fn offer_packages(&self, packages: &[impl AsRef<Path>]) -> Result<()> {
        let machine = self.machines().first().context("the lab has no machines")?;
        ensure!(
            self.is_bare(),
            "lab {} has no bare machines; create a lab with --bare",
            self.name()
        );
        bare::download(
            &machine.release,
            &machine.shared_storage().join("repository"),
            packages,
        )
    }
}

impl Machine {
    /// Unpacks packages of the host's release on this machine alone, with the dependencies that the
    /// host lacks. Their installation scripts do not run. This is for packages that must not be
    /// installed on the host, such as a firewall.
    ///
    /// # Errors
    /// The download fails.
    pub fn unpack(&self, packages: &str) -> Result<()> {
        let folder = packages.replace(' ', "+");
        let archives = self.shared_storage().join(&folder);
        fs::create_dir_all(archives.join("partial"))?;
        let mut download = Command::new("apt-get");
        download.args([
            "install",
            "--download-only",
            "--reinstall",
            "--yes",
            "--no-install-recommends",
            "-oDebug::NoLocking=1",
        ]);
        download.args(packages.split(' '));
        shell::read(download.arg(format!("-oDir::Cache::archives={}", archives.display())))?;
        // the excluded directories are the host's
        let unpack = "for file in /mnt/shared/$0/*.deb; do dpkg-deb --fsys-tarfile $file | tar -xC / \
                      --keep-directory-symlink --exclude=./etc/dbus-1 --exclude=./etc/polkit-1 \
                      --exclude=./etc/pam.d; done; ldconfig; systemctl daemon-reload";
        self.read(["sh", "-ec", unpack, &folder]).map(drop)
    }

    /// Gives a machine with the host's system the host's podman, and the root file system `/srv/box`
    /// with busybox. The lab must [permit containers](Lab::with_docker).
    ///
    /// # Errors
    /// A package cannot be downloaded or unpacked.
    pub fn unpack_podman(&self) -> Result<()> {
        self.unpack("podman crun netavark aardvark-dns iptables")?;
        // this crun would raise a limit to filter the devices of a cgroup, which a machine may not do
        let own = "cgroups=\"disabled\"\n[network]\nnetwork_backend=\"netavark\"\n";
        self.write_file(
            "/etc/containers/containers.conf",
            format!("{}{own}", podman::CONFIGURATION),
        )?;
        self.read(["sh", "-ec", SET_UP_PODMAN]).map(drop)
    }

    /// Copies the database of installed packages from the machine's release, so that `apt-get` can
    /// install package files.
    ///
    /// # Errors
    /// The files cannot be copied.
    pub fn enable_apt(&self) -> Result<()> {
        let root = self.root();
        for folder in [
            "var/lib/apt/lists/partial",
            "var/cache/apt/archives/partial",
        ] {
            let folder = root.join(folder);
            fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
        }
        let database = self.release.path("/var/lib/dpkg");
        let mut copy = Command::new("cp");
        copy.arg("--archive")
            .arg(database)
            .arg(root.join("var/lib"));
        shell::read(&mut copy).map(drop)
    }
}
