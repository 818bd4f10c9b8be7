//! Other Debian releases, whose systemd a lab's machines can run instead of the host's.
//!
//! debootstrap creates the root file system of a release once, in about two minutes. All labs share
//! it read-only.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::shell;

/// The packages of a release's root file system, beside the essential ones.
const PACKAGES: &str = "systemd,systemd-sysv,dbus,iproute2,procps";

/// The release with podman, and the packages that it has beside those. A registry and the programs of
/// images come from it too.
pub(crate) const WITH_PODMAN: &str = "trixie-podman";
const PODMAN_PACKAGES: &str = "podman,crun,netavark,aardvark-dns,catatonit,nftables,busybox-static,docker-registry,\
     rsync,restic,btrfs-progs,openssh-sftp-server";

/// The release for converted projects: podman, and the servers that `fleetctl convert` adds.
pub(crate) const WITH_ADDONS: &str = "trixie-addons";
const ADDON_PACKAGES: &str =
    "postgresql,redis-server,caddy,git,openssl,python3,curl,ca-certificates";

/// Debian 13 after an upgrade from Debian 12: with Patroni, PostgreSQL 17, and the earlier 15.
pub(crate) const WITH_TWO_POSTGRES: &str = "trixie-postgres";
const POSTGRES_PACKAGES: &str = "postgresql,patroni,pgbackrest,python3-cryptography,python3-etcd,\
     python3-cffi-backend,btrfs-progs,restic,rsync,openssh-sftp-server,openssl,ca-certificates";
const EARLIER_POSTGRES: &str = r#"cd "$0"
    echo "deb $1 bookworm main" >etc/apt/sources.list.d/earlier.list
    printf '#!/bin/sh\nexit 101\n' >usr/sbin/policy-rc.d; chmod +x usr/sbin/policy-rc.d
    mount --bind /etc/ssl/certs etc/ssl/certs; mount --bind /etc/apt/apt.conf.d etc/apt/apt.conf.d
    chroot . sh -ec 'apt-get update; apt-get install --yes --no-install-recommends postgresql-15'"#;

/// The release that stands in for the images of Python and Node.js, with all packages that a written
/// Dockerfile installs.
pub(crate) const WITH_LANGUAGES: &str = "trixie-languages";
const LANGUAGE_PACKAGES: &str = "build-essential,ca-certificates,git,libpq-dev,pkg-config,python3,python3-venv,python-is-python3,nodejs";

/// The release with Docker and its Compose, and its further packages.
pub(crate) const WITH_COMPOSE: &str = "trixie-docker";
const COMPOSE_PACKAGES: &str = "docker.io,docker-cli,docker-compose,busybox-static";

/// The release of virtual machines, and its further packages.
pub(crate) const WITH_KERNEL: &str = "trixie-kernel";
const KERNEL_PACKAGES: &str = "linux-image-amd64,initramfs-tools,udev,kmod,openssh-server,btrfs-progs,rsync,python3,\
     nftables,wireguard-tools";

/// The release with the emulator of virtual machines. The host's package of qemu may be impossible to
/// install, as beside a `qemu-utils` from Debian's backports.
pub(crate) const WITH_QEMU: &str = "trixie-qemu";

/// The release of virtual machines with SELinux, and its packages beside those of [`WITH_KERNEL`]. The
/// policy's package loads nothing into the host's kernel, because debootstrap mounts no selinuxfs.
pub(crate) const WITH_SELINUX: &str = "trixie-selinux";
const SELINUX_PACKAGES: &str = "selinux-policy-default,dbus-broker,libpam-systemd,caddy,restic";

/// The releases of [imitations](crate::Imitation), and their packages beside those of bare machines.
pub(crate) const LIKE_COREOS: &str = "coreos-bare";
pub(crate) const LIKE_RHEL: &str = "rhel-bare";
const IMITATION_PACKAGES: &str =
    "iproute2,nftables,wireguard-tools,wireguard-go,rsync,bzip2,ca-certificates";
const RHEL_PACKAGES: &str = "dnf,rpm,createrepo-c,dbus-broker,firewalld,network-manager";

/// The usual Debian release of bare machines.
pub const BARE_DEBIAN: &str = "trixie";

/// The end of the name of a release for bare machines, and all its packages beside the essential ones.
pub(crate) const BARE: &str = "-bare";
const BARE_PACKAGES: &str = "systemd,systemd-sysv,libpam-systemd,dbus,openssh-server,sudo,python3";

/// The directory on a machine with the host's C library, for programs that need a newer one than the
/// release has.
const HOST_LIBRARIES: &str = "usr/local/lib/host";
const LOADER: &str = "ld-linux-x86-64.so.2";

/// If this variable is set, machines may run only the host's system and the present programs. A story that
/// asks for another release of either then fails even on a host that has it from an earlier run.
pub const ONLY_HOST_SYSTEM: &str = "FLOTILLA_ONLY_HOST_SYSTEM";

/// The root file system of a Debian release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Release {
    root: PathBuf,
}

impl Release {
    /// The host's own release.
    pub(crate) fn of_host() -> Release {
        Release { root: "/".into() }
    }

    /// The release with this code name, such as `trixie`. [`create`](Self::create) must have created
    /// it.
    pub(crate) fn named(codename: &str) -> Release {
        Release {
            root: home().join(codename),
        }
    }

    /// Creates the root file system of a release, if it does not exist.
    pub(crate) fn create(codename: &str) -> Result<()> {
        let is_name = codename
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'-');
        ensure!(
            is_name,
            "{codename:?} is not the code name of a Debian release, such as trixie"
        );
        ensure!(
            std::env::var_os(ONLY_HOST_SYSTEM).is_none(),
            "\"cargo xtask test\" does not prepare Debian {codename}; move the story to a subject that is not in MAIN_SUBJECTS"
        );
        let release = Self::named(codename);
        fs::create_dir_all(home()).with_context(|| format!("making {}", home().display()))?;
        let lock = File::create(home().join(format!(".{codename}.lock")))?;
        lock.lock()?;
        if release.root.exists() {
            return Ok(());
        }
        println!("creating the root file system of Debian {codename}, about two minutes");
        let unfinished = home().join(format!("{codename}.new"));
        if unfinished.exists() {
            fs::remove_dir_all(&unfinished)?;
        }
        let (suite, packages) = match codename {
            WITH_PODMAN => ("trixie", format!("{PACKAGES},{PODMAN_PACKAGES}")),
            WITH_ADDONS => (
                "trixie",
                format!("{PACKAGES},{PODMAN_PACKAGES},{ADDON_PACKAGES}"),
            ),
            WITH_TWO_POSTGRES => ("trixie", format!("{PACKAGES},{POSTGRES_PACKAGES}")),
            WITH_LANGUAGES => ("trixie", LANGUAGE_PACKAGES.to_owned()),
            WITH_COMPOSE => ("trixie", format!("{PACKAGES},{COMPOSE_PACKAGES}")),
            WITH_KERNEL => ("trixie", format!("{PACKAGES},{KERNEL_PACKAGES}")),
            WITH_QEMU => ("trixie", "qemu-system-x86".to_owned()),
            WITH_SELINUX => (
                "trixie",
                format!("{PACKAGES},{KERNEL_PACKAGES},{SELINUX_PACKAGES}"),
            ),
            LIKE_COREOS => ("trixie", format!("{BARE_PACKAGES},{IMITATION_PACKAGES}")),
            LIKE_RHEL => (
                "trixie",
                format!("{BARE_PACKAGES},{IMITATION_PACKAGES},{RHEL_PACKAGES}"),
            ),
            _ => match codename.strip_suffix(BARE) {
                Some(suite) => (suite, BARE_PACKAGES.to_owned()),
                None => (codename, PACKAGES.to_owned()),
            },
        };
        // a debootstrap that is killed must leave no mount behind
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "debootstrap"])
            .args(["--variant=minbase", &format!("--include={packages}")])
            .arg(suite)
            .arg(&unfinished)
            // an older debootstrap does not know the name of a newer release
            .args([&host_mirror()?, "sid"]);
        shell::read(&mut command).with_context(|| format!("installing Debian {codename}"))?;
        if codename == WITH_TWO_POSTGRES {
            let mut command = Command::new("unshare");
            command.args(["--mount", "sh", "-ec", EARLIER_POSTGRES]);
            shell::read(command.arg(&unfinished).arg(host_mirror()?))?;
        }
        // bare machines would copy the downloaded packages
        fs::remove_dir_all(unfinished.join("var/cache/apt/archives"))?;
        fs::rename(&unfinished, &release.root)
            .with_context(|| format!("making {}", release.root.display()))
    }

    /// Whether each of its machines has a copy of it, and installs packages by itself.
    pub(crate) fn is_bare(&self) -> bool {
        self.root.to_string_lossy().ends_with(BARE)
    }

    /// The directory with the packages that were downloaded for its machines.
    pub(crate) fn package_cache(&self) -> PathBuf {
        self.root.with_extension("packages")
    }

    /// Whether its machines run podman.
    pub(crate) fn has_podman(&self) -> bool {
        [WITH_PODMAN, WITH_ADDONS]
            .iter()
            .any(|name| *self == Self::named(name))
    }

    /// The path on the host of a file or directory of the release: `/usr`.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Whether the release's C library is new enough for a program of the host.
    pub(crate) fn can_run(&self, program: &Path) -> bool {
        if *self == Self::of_host() {
            return true;
        }
        let libraries = self.path("/usr/lib/x86_64-linux-gnu");
        let mut command = Command::new(libraries.join(LOADER));
        command
            .arg("--library-path")
            .arg(libraries)
            .args([program, Path::new("--version")]);
        let output = command.output();
        output.is_ok_and(|output| output.status.success())
    }
}

/// Creates the releases that short stories use, if they do not exist. A lab does that too; this lets
/// it happen during a build.
///
/// # Errors
/// debootstrap fails.
pub fn create_common_releases() -> Result<()> {
    Release::create(WITH_PODMAN)?;
    Release::create(&format!("{BARE_DEBIAN}{BARE}"))
}

/// Copies programs to `folder` and makes them use the host's C library, which is copied to the
/// machine's root file system.
pub(crate) fn bring_libraries(programs: &[PathBuf], folder: &Path, root: &Path) -> Result<()> {
    let target = root.join(HOST_LIBRARIES);
    fs::create_dir_all(&target)?;
    for program in programs {
        for library in libraries(program)? {
            let name = library.file_name().unwrap_or_default();
            fs::copy(&library, target.join(name))
                .with_context(|| format!("copying {}", library.display()))?;
        }
        let copy = folder.join(program.file_name().unwrap_or_default());
        if copy.exists() {
            continue;
        }
        fs::create_dir_all(folder)?;
        fs::copy(program, &copy).with_context(|| format!("copying {}", program.display()))?;
        let mut patch = Command::new("patchelf");
        patch
            .args(["--set-interpreter", &format!("/{HOST_LIBRARIES}/{LOADER}")])
            .args(["--force-rpath", "--set-rpath"])
            .arg(format!("/{HOST_LIBRARIES}"))
            .arg(&copy);
        shell::read(&mut patch)?;
    }
    Ok(())
}

/// The libraries that a program of the host needs, with the loader.
fn libraries(program: &Path) -> Result<Vec<PathBuf>> {
    let list = shell::read(Command::new("ldd").arg(program))?;
    let words = list.split_whitespace();
    let paths: Vec<PathBuf> = words
        .filter(|word| word.starts_with('/'))
        .map(PathBuf::from)
        .collect();
    let has_loader = paths
        .iter()
        .any(|path| path.file_name() == Some(OsStr::new(LOADER)));
    ensure!(has_loader, "{} has no loader: {list}", program.display());
    Ok(paths)
}

/// The mirror of Debian from which apt installs the host's packages.
fn host_mirror() -> Result<String> {
    let mut command = Command::new("apt-get");
    command.args([
        "indextargets",
        "--format=$(REPO_URI)",
        "Created-By: Packages",
        "Label: Debian",
    ]);
    let mirrors = shell::read(&mut command)?;
    let first = mirrors.lines().next();
    first
        .map(str::to_owned)
        .context("apt knows no mirror of Debian; run: apt-get update")
}

/// The directory of all releases: `$FLOTILLA_RELEASES_DIR`, or `/var/cache/flotilla-lab`.
pub(crate) fn home() -> PathBuf {
    std::env::var_os("FLOTILLA_RELEASES_DIR")
        .map_or_else(|| "/var/cache/flotilla-lab".into(), PathBuf::from)
}
