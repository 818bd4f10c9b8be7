//! Debian's package manager on a machine of the lab.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};

use crate::{Machine, shell};

impl Machine {
    /// Unpacks packages of the host's release on this machine alone, with the dependencies that the
    /// host lacks, and without their scripts. A firewall must not be installed on the host.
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
