//! The packages that the build, the tests and the lab need.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::build::{run_in_workspace, target_dir};

const PACKAGES: [&str; 20] = [
    // the build
    "gcc",
    "libc6-dev",
    "protobuf-compiler",
    "libprotobuf-dev",
    // the lab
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

/// The applications that the tests on real machines deploy, and a second package manager.
const APPLICATIONS: [&str; 19] = [
    "git",
    "bind9-dnsutils",
    "busybox-static",
    "dnsmasq-base",
    "musl-tools",
    "fence-agents",
    "prometheus",
    "jq",
    "nginx-light",
    "redis-server",
    "postgresql-15",
    "patroni",
    "python3-etcd",
    "caddy",
    "pebble",
    "gunicorn",
    "python3-django",
    "python3-whitenoise",
    "rpm",
];

/// What the example `shop` runs.
const SHOP: [&str; 3] = ["haproxy", "postgresql", "python3-psycopg2"];

/// What only the long stories run: a second database for power cuts, a cache of names, and what
/// watches a network.
const LONG_STORIES: [&str; 6] = [
    "sudo",
    "mariadb-server-core",
    "mariadb-client-core",
    "nscd",
    "nmap",
    "tcpdump",
];

/// The browser in which the web page is tested.
const BROWSER: [&str; 2] = ["chromium", "chromium-driver"];

/// The container engine, and what makes and serves an image for it.
const CONTAINER_ENGINE: [&str; 3] = ["docker.io", "docker-registry", "busybox-static"];

/// What runs a virtual machine, and makes its disks.
const VIRTUAL_MACHINE: [&str; 3] = ["qemu-system-x86", "e2fsprogs", "binutils"];

/// What `cargo xtask package` needs beside the build.
const PACKAGING: [&str; 4] = ["binutils", "python3-venv", "rpm", "squashfs-tools"];

/// What makes machines with the systemd of other Debian releases.
const RELEASES: [&str; 2] = ["debootstrap", "patchelf"];

/// What `cargo xtask bench address` compares Flotilla with.
const PEERS: [&str; 5] = [
    "keepalived",
    "corosync",
    "pacemaker",
    "pacemaker-cli-utils",
    "resource-agents",
];

/// The Python package that ships the JSON schema of the Compose specification. Debian's is years old.
const COMPOSE_SCHEMA: &str = "check-jsonschema==0.39.0";

/// Installs missing packages of the build and the lab.
///
/// # Errors
/// This is not Debian, the process is not root, or `apt-get` fails.
pub(crate) fn ensure() -> Result<()> {
    ensure_installed(&PACKAGES)
}

/// Installs what the tests of the crates need: the packages of [`ensure`], and Compose's schema.
///
/// # Errors
/// As [`ensure`], or pip fails.
pub(crate) fn ensure_tests() -> Result<()> {
    ensure()?;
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

/// Installs missing packages of the applications that the tests deploy.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_applications() -> Result<()> {
    ensure_installed(&[&APPLICATIONS[..], &SHOP].concat())
}

/// Installs the library that gives a program a wrong clock, if it is missing.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_wrong_clocks() -> Result<()> {
    ensure_installed(&["libfaketime"])
}

/// Installs missing packages of the application that the demo deploys.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_shop() -> Result<()> {
    ensure_installed(&SHOP)
}

/// Installs missing packages of the programs that only the long stories run.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_long_stories() -> Result<()> {
    ensure_installed(&LONG_STORIES)
}

/// Installs missing packages of the programs that measure a network.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_network_meters() -> Result<()> {
    ensure_installed(&["iperf3", "busybox-static"])
}

/// Installs missing packages of the browser.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_browser() -> Result<()> {
    ensure_installed(&BROWSER)
}

/// Installs missing packages of the container engine that `cargo xtask test --all` uses.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_container_engine() -> Result<()> {
    ensure_installed(&CONTAINER_ENGINE)
}

/// Installs missing packages of the virtual machine that `cargo xtask test --all` boots.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_virtual_machine() -> Result<()> {
    ensure_installed(&VIRTUAL_MACHINE)
}

/// Installs the program that writes manual pages, if it is missing.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_docs() -> Result<()> {
    ensure_installed(&["lowdown"])
}

/// Installs missing packages of the tools that build packages.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_packaging() -> Result<()> {
    ensure_installed(&PACKAGING)
}

/// Installs missing packages of the tools that make machines of other Debian releases.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_releases() -> Result<()> {
    ensure_installed(&RELEASES)
}

/// Installs missing packages of keepalived and Pacemaker.
///
/// # Errors
/// As [`ensure`].
pub(crate) fn ensure_peers() -> Result<()> {
    ensure_installed(&PEERS)
}

fn ensure_installed(packages: &[&str]) -> Result<()> {
    let missing = find_missing(packages)?;
    if missing.is_empty() {
        return Ok(());
    }
    let is_root = nix::unistd::geteuid().is_root();
    ensure!(
        is_root,
        "missing Debian packages; install them as root: apt-get install {}",
        missing.join(" ")
    );
    install(&missing)
}

/// Installs an optional package if it is missing. Returns whether it is installed afterwards.
pub(crate) fn try_install(package: &str) -> bool {
    match find_missing(&[package]) {
        Ok(missing) if missing.is_empty() => true,
        Ok(missing) => install(&missing).is_ok(),
        Err(_) => false,
    }
}

fn find_missing<'a>(packages: &[&'a str]) -> Result<Vec<&'a str>> {
    // dpkg-query fails if it does not know a package, but lists the others
    let output = Command::new("dpkg-query")
        .args(["--show", "--showformat", "${Package} ${db:Status-Status}\n"])
        .args(packages)
        .output()
        .with_context(|| {
            format!(
                "cannot run dpkg-query; on systems other than Debian, install the equivalents of {}",
                packages.join(", ")
            )
        })?;
    let list = String::from_utf8_lossy(&output.stdout);
    let installed: Vec<_> = list
        .lines()
        .filter_map(|line| line.strip_suffix(" installed"))
        .collect();
    Ok(packages
        .iter()
        .copied()
        .filter(|package| !installed.contains(package))
        .collect())
}

fn install(packages: &[&str]) -> Result<()> {
    println!("Installing Debian packages: {}", packages.join(", "));
    apt_get(&["--quiet=2", "update"])?;
    apt_get(
        &[
            &["--quiet", "install", "--yes", "--no-install-recommends"],
            packages,
        ]
        .concat(),
    )
}

fn apt_get(arguments: &[&str]) -> Result<()> {
    let status = Command::new("apt-get")
        .args(arguments)
        .env("DEBIAN_FRONTEND", "noninteractive")
        // systemctl does not start the services of new packages on this host
        .env("SYSTEMD_OFFLINE", "1")
        .status()
        .context("running apt-get")?;
    if !status.success() {
        bail!("apt-get {} failed ({status})", arguments.join(" "));
    }
    Ok(())
}
