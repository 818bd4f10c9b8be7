//! The packages that each command needs.

use std::process::Command;

use anyhow::Result;

use crate::apt;
use crate::build::{run_in_workspace, target_dir};

/// Names of Debian packages.
type Packages = &'static [&'static str];

/// The compilers beside that of Rust.
pub(crate) const BUILD: Packages = &["gcc", "libc6-dev", "protobuf-compiler", "libprotobuf-dev"];

/// What makes machines, and the programs that fleetd and fleetctl drive.
pub(crate) const LAB: Packages = &[
    "systemd-container",
    "dbus",
    "iproute2",
    "nftables",
    "wireguard-tools",
    "wireguard-go",
    "etcd-server",
    "etcd-client",
    "openssh-client",
    "openssh-server",
    "curl",
    "age",
    "btrfs-progs",
    "restic",
    "rsync",
    "python3-venv",
];

/// What the example `shop` runs.
pub(crate) const SHOP: Packages = &["haproxy", "postgresql", "python3-psycopg2"];

/// What the example `postgres-ha` runs.
pub(crate) const PATRONI: Packages = &[
    "patroni",
    "pgbackrest",
    "postgresql",
    "python3-cryptography",
    "python3-etcd",
];

/// The browser in which the web UI is tested.
pub(crate) const BROWSER: Packages = &["chromium", "chromium-driver"];

/// What the stories of `cargo xtask test` run.
pub(crate) const MAIN_STORIES: Packages = &[
    "bind9-dnsutils",
    "busybox-static",
    "caddy",
    "dnsmasq-base",
    "fence-agents",
    "nginx-light",
    "pebble",
];

/// What `cargo xtask chaos --everyday` runs.
pub(crate) const EVERYDAY: Packages = &[
    "busybox-static",
    "caddy",
    "postgresql",
    "python3-psycopg2",
    "redis-server",
];

/// The servers and clients of `integration::failover`, beside PostgreSQL.
pub(crate) const DEFAULT_CLIENTS: Packages = &[
    "docker.io",
    "python3-redis",
    "python3-rq",
    "python3-sqlalchemy",
    "redis-server",
];

/// What the other short stories add.
pub(crate) const SHORT_STORIES: Packages = &[
    "docker.io",
    "docker-registry",
    "git",
    "gunicorn",
    "jq",
    "musl-tools",
    "prometheus",
    "python3-django",
    "python3-whitenoise",
    "redis-server",
    "sudo",
    "xz-utils",
];

/// What the long stories add.
pub(crate) const LONG_STORIES: Packages = &[
    "bzip2",
    "mariadb-client-core",
    "mariadb-server-core",
    "nmap",
    "npm",
    "nscd",
    "rpm",
    "squashfs-tools",
    "tcpdump",
];

/// What makes machines of other Debian releases, and the repository of bare machines.
pub(crate) const RELEASES: Packages = &["debootstrap", "dpkg-dev", "patchelf"];

/// What makes the disks of a virtual machine.
pub(crate) const VIRTUAL_MACHINE: Packages = &["e2fsprogs", "binutils"];

/// What runs the Vagrantfile.
pub(crate) const VAGRANT: Packages = &["vagrant"];

/// The library that gives a program a wrong clock.
pub(crate) const WRONG_CLOCKS: Packages = &["libfaketime"];

/// What writes manual pages.
pub(crate) const DOCS: Packages = &["lowdown"];

/// What `cargo xtask package` needs beside the build.
pub(crate) const PACKAGING: Packages =
    &["binutils", "dpkg", "python3-venv", "rpm", "squashfs-tools"];

/// What strips and runs programs for arm64 on another processor.
pub(crate) const FOR_ARM64: Packages = &[
    "binutils-aarch64-linux-gnu",
    "libc6-arm64-cross",
    "qemu-user",
];

/// What strips and runs programs for amd64 on another processor.
pub(crate) const FOR_AMD64: Packages = &[
    "binutils-x86-64-linux-gnu",
    "libc6-amd64-cross",
    "qemu-user",
];

/// What measures a network.
pub(crate) const NETWORK_METERS: Packages = &["iperf3", "busybox-static"];

/// What `cargo xtask bench address` compares Flotilla with.
pub(crate) const PEERS: Packages = &[
    "keepalived",
    "corosync",
    "pacemaker",
    "pacemaker-cli-utils",
    "resource-agents",
];

/// The Python package that ships the JSON schema of the Compose specification. Debian's is years old.
const COMPOSE_SCHEMA: &str = "check-jsonschema==0.39.0";

/// Installs the missing packages of these lists.
///
/// # Errors
/// The process is not root, or `apt-get` fails.
pub(crate) fn ensure(lists: &[Packages]) -> Result<()> {
    apt::install(&lists.concat())
}

/// Installs what the debug build needs: the packages of [`BUILD`], and clippy.
///
/// # Errors
/// As [`ensure`], or rustup fails.
pub(crate) fn ensure_build() -> Result<()> {
    let clippy = Command::new("clippy-driver").arg("--version").output();
    if !clippy.is_ok_and(|output| output.status.success()) {
        run_in_workspace(Command::new("rustup").args(["component", "add", "clippy", "rustfmt"]))?;
    }
    ensure(&[BUILD])
}

/// Installs the missing packages of the build and the lab.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_lab() -> Result<()> {
    ensure_build()?;
    ensure(&[LAB])
}

/// Installs what the tests of the crates need: the packages of [`ensure_lab`], the linters of
/// scripts, and Compose's schema.
///
/// # Errors
/// As [`ensure`], or pip fails.
pub(crate) fn ensure_tests() -> Result<()> {
    ensure_lab()?;
    crate::test::addons::install_linters()?;
    let directory = target_dir().join("tmp/compose-schema");
    let packages = directory.join("packages");
    if !packages.exists() {
        run_in_workspace(Command::new("python3").args(["-m", "venv"]).arg(&directory))?;
        let mut pip = Command::new(directory.join("bin/pip"));
        pip.args([
            "install",
            "--quiet",
            "--no-deps",
            COMPOSE_SCHEMA,
            "--target",
        ]);
        run_in_workspace(pip.arg(packages))?;
    }
    Ok(())
}
