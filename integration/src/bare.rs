//! Bare machines: a minimal Debian with a writable root of its own, and a real apt.
//!
//! Other machines share the programs of a release, so they are all alike and lack nothing. A bare
//! machine has only what it installs from the lab's repository.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::release::Release;
use crate::{root, shell};

/// The only package source of a machine, in the lab's shared storage.
const SOURCES: &str = "deb [trusted=yes] file:/mnt/shared/repository ./\n";

/// Copies the release `$1` to the root `$2`, with new host keys, and begins the repository in `$3`.
const COPY: &str = r#"
    mkdir -p "$2" "$3/repository"
    touch "$3/repository/Packages"
    cp --archive --reflink=auto --no-target-directory "$1" "$2"
    cd "$2"
    rm -rf var/lib/apt/lists/*_* var/lib/dbus/machine-id etc/ssh/ssh_host_* etc/resolv.conf
    touch etc/resolv.conf
    ssh-keygen -q -t ed25519 -N '' -f etc/ssh/ssh_host_ed25519_key
"#;

/// Creates the root file system of a new machine. [`root::configure`] then gives it an identity.
pub(crate) fn make_root(root: &Path, release: &Release, shared_storage: &Path) -> Result<()> {
    let mut copy = Command::new("sh");
    copy.args(["-euc", COPY, "copy"]);
    shell::read(copy.arg(release.path("/")).args([root, shared_storage]))?;
    root::write(root, "etc/apt/sources.list", SOURCES)?;
    root::write(
        root,
        "etc/apt/apt.conf.d/lab",
        "Acquire::Languages \"none\";\n",
    )?;
    // each flush would stall the stores of all labs on this disk
    root::write(root, "etc/dpkg/dpkg.cfg.d/lab", "force-unsafe-io\n")?;
    // the timers would take apt's lock at a random time
    root::mask(
        root,
        &[
            "console-getty.service",
            "apt-daily.timer",
            "apt-daily-upgrade.timer",
        ],
    )
}

/// Adds packages to the apt repository in the directory `repository`. Downloads go through the
/// release's package cache, which is locked because all labs share it.
pub(crate) fn download(
    release: &Release,
    repository: &Path,
    packages: &[impl AsRef<Path>],
) -> Result<()> {
    let cache = release.package_cache();
    fs::create_dir_all(&cache).with_context(|| format!("making {}", cache.display()))?;
    let lock = File::create(cache.join(".lock"))?;
    lock.lock()?;
    let mut script = Command::new("bash");
    script.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/src/repository.sh"));
    script.args([&release.path("/"), &cache, repository]);
    shell::read(script.args(packages.iter().map(AsRef::as_ref))).map(drop)
}
