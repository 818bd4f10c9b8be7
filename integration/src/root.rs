//! The root file system of a machine: its own `/etc` and `/var`, and the `/usr` of a Debian release,
//! which is the host's unless the lab names another one.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::network::LabNetwork;
use crate::release::Release;
use crate::shell;

/// Files in `/etc` that are copied from the release, if they exist.
const COPIED: [&str; 9] = [
    "passwd",
    "group",
    "shadow",
    "gshadow",
    "nsswitch.conf",
    "login.defs",
    "ld.so.cache",
    "ld.so.conf",
    "localtime",
];

/// Directories in `/etc` that are mounted read-only from the release: copying hundreds of files would
/// take too long.
const SHARED: [&str; 7] = [
    "/etc/alternatives",
    "/etc/dbus-1",
    "/etc/ld.so.conf.d",
    "/etc/pam.d",
    "/etc/polkit-1",
    "/etc/security",
    "/etc/ssl",
];

/// Units that are useless in the lab or would wait for input on the console.
const MASKED: [&str; 22] = [
    "dev-hugepages.mount",
    "sys-fs-fuse-connections.mount",
    "modprobe@.service",
    "getty-static.service",
    "systemd-initctl.socket",
    "systemd-tmpfiles-setup-dev.service",
    "systemd-tmpfiles-clean.timer",
    "systemd-networkd.service",
    "systemd-networkd.socket",
    "systemd-resolved.service",
    "systemd-timesyncd.service",
    "systemd-firstboot.service",
    "systemd-sysusers.service",
    "systemd-update-utmp.service",
    "systemd-update-utmp-runlevel.service",
    "console-getty.service",
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "fstrim.timer",
    "man-db.timer",
];

/// The directory of systemd's generators, which are all masked on the machines. They would run at
/// every boot and `daemon-reload`, and more than double the processor time of a reload.
const GENERATORS: &str = "/usr/lib/systemd/system-generators";

/// Makes the journal survive faults and keep every line. Its files are small because journald
/// allocates each one fully.
const JOURNAL: &str = "[Journal]\nStorage=persistent\nSystemMaxUse=64M\nSystemMaxFileSize=4M\nRateLimitIntervalSec=0\n";

/// Turns off the system call filters of logind. Building its sandbox takes a tenth of the processor
/// time of a boot.
const LOGIND: &str = "[Service]\nSystemCallFilter=\nSystemCallArchitectures=\nRestrictAddressFamilies=\n\
                      RestrictNamespaces=no\nRestrictRealtime=no\nRestrictSUIDSGID=no\n\
                      MemoryDenyWriteExecute=no\nLockPersonality=no\n";

/// Creates the root file system of a new machine.
pub(crate) fn make(
    root: &Path,
    release: &Release,
    name: &str,
    id: &str,
    hosts: &str,
) -> Result<()> {
    for folder in [
        "etc/systemd/system/systemd-logind.service.d",
        "usr/bin",
        "usr/local/bin",
        "var/log/journal",
        "run",
        "proc",
        "sys",
        "dev",
        "tmp",
    ] {
        make_folder(&root.join(folder), 0o755)?;
    }
    make_folder(&root.join("root"), 0o700)?;
    for folder in ["bin", "sbin", "lib", "lib64"] {
        link(&format!("usr/{folder}"), &root.join(folder))?;
    }
    copy_from_release(root, release)?;
    write(
        root,
        "etc/systemd/system/systemd-logind.service.d/lab.conf",
        LOGIND,
    )?;
    set_units(root, release)?;
    configure(root, name, id, hosts)
}

/// Gives a root file system the machine's identity, a journal and loop devices.
pub(crate) fn configure(root: &Path, name: &str, id: &str, hosts: &str) -> Result<()> {
    write(root, "etc/machine-id", &format!("{id}\n"))?;
    write(root, "etc/hostname", &format!("{name}\n"))?;
    write(
        root,
        "etc/hosts",
        &format!("127.0.0.1 localhost\n{} lab\n{hosts}", LabNetwork::ADDRESS),
    )?;
    make_folder(&root.join("etc/systemd/journald.conf.d"), 0o755)?;
    write(root, "etc/systemd/journald.conf.d/10-lab.conf", JOURNAL)?;
    add_loop_devices(root)
}

/// Makes each boot create `/dev/loop0` to `/dev/loop127`, because a machine has no devtmpfs. Loop
/// devices belong to the whole host, so the machine may get one with any number.
fn add_loop_devices(root: &Path) -> Result<()> {
    let devices = (0..128).map(|it| format!("b /dev/loop{it} 0600 - - - 7:{it}\n"));
    let control = "c /dev/loop-control 0600 - - - 10:237\n".to_owned();
    write(
        root,
        "etc/loop-devices.conf",
        &String::from_iter(devices.chain([control])),
    )?;
    let directory = "etc/systemd/system/systemd-tmpfiles-setup.service.d";
    make_folder(&root.join(directory), 0o755)?;
    let command = "[Service]\nExecStartPost=-systemd-tmpfiles --create /etc/loop-devices.conf\n";
    write(root, &format!("{directory}/lab.conf"), command)
}

/// Creates the overlay layer that hides the host's `/usr/local`.
pub(crate) fn make_usr_local_mask(folder: &Path) -> Result<()> {
    make_folder(folder, 0o755)?;
    // for overlayfs, a character device 0/0 is a deleted entry
    shell::read(
        Command::new("mknod")
            .arg(folder.join("local"))
            .args(["c", "0", "0"]),
    )
    .map(drop)
}

fn copy_from_release(root: &Path, release: &Release) -> Result<()> {
    let etc = release.path("/etc");
    for name in COPIED.iter().filter(|name| etc.join(name).exists()) {
        let target = root.join("etc").join(name);
        fs::copy(etc.join(name), &target).with_context(|| format!("copying /etc/{name}"))?;
    }
    // systemd-nspawn checks this file before /usr is mounted, so it cannot be a symlink
    let os_release = fs::read_to_string(release.path("/usr/lib/os-release"))
        .context("reading /usr/lib/os-release")?;
    write(root, "etc/os-release", &os_release)
}

/// The directories to mount read-only from the release, with their places on the machine.
pub(crate) fn shared(release: &Release) -> impl Iterator<Item = (PathBuf, &'static str)> {
    let directories = SHARED.map(|directory| (release.path(directory), directory));
    directories
        .into_iter()
        .filter(|(source, _)| source.exists())
}

/// Keeps units from starting.
pub(crate) fn mask(root: &Path, units: &[&str]) -> Result<()> {
    let directory = root.join("etc/systemd/system");
    units
        .iter()
        .try_for_each(|unit| link("/dev/null", &directory.join(unit)))
}

fn set_units(root: &Path, release: &Release) -> Result<()> {
    let units = root.join("etc/systemd/system");
    mask(root, &MASKED)?;
    let generators = root.join("etc/systemd/system-generators");
    make_folder(&generators, 0o755)?;
    for generator in fs::read_dir(release.path(GENERATORS)).context("listing the generators")? {
        link("/dev/null", &generators.join(generator?.file_name()))?;
    }
    link(
        "/usr/lib/systemd/system/multi-user.target",
        &units.join("default.target"),
    )
}

/// Raises limits of the host that a few machines would exceed, so that further ones could not boot.
pub(crate) fn raise_limits() -> Result<()> {
    raise("fs/inotify/max_user_instances", 8192)?;
    raise("fs/inotify/max_user_watches", 1_048_576)?;
    raise("kernel/keys/maxkeys", 20_000)?;
    raise("kernel/keys/maxbytes", 2_000_000)
}

fn raise(name: &str, least: u64) -> Result<()> {
    let path = Path::new("/proc/sys").join(name);
    let read = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    if read.trim().parse::<u64>().is_ok_and(|now| now >= least) {
        return Ok(());
    }
    fs::write(&path, least.to_string())
        .with_context(|| format!("writing {least} to {}", path.display()))
}

fn make_folder(path: &Path, mode: u32) -> Result<()> {
    fs::create_dir_all(path)
        .and_then(|()| fs::set_permissions(path, PermissionsExt::from_mode(mode)))
        .with_context(|| format!("making {}", path.display()))
}

fn link(target: &str, path: &Path) -> Result<()> {
    symlink(target, path).with_context(|| format!("making the link {}", path.display()))
}

/// Writes a file below the root directory.
pub(crate) fn write(root: &Path, path: &str, content: &str) -> Result<()> {
    let path = root.join(path);
    fs::write(&path, content).with_context(|| format!("writing {}", path.display()))
}
