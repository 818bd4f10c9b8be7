//! Gives the machines of a lab what the events need: networkd, resolved, podman, and a disk that can be slow.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration::Lab;

/// While this file exists on a machine, its disk is slow.
pub(super) const SLOW_DISK_FILE: &str = "/run/slow-disk";

/// The source of a library that delays the flushes of all programs. A frozen or throttled device
/// would do the same, but could outlast the lab.
const SLOW_DISK: &str = include_str!("../../bench/detect/slow_disk.c");

/// Preloads that library from `/usr`, which every sandbox has, and starts networkd. Restarts
/// fleetd, because only new processes load the library.
const SET_UP: &str = "
    install -D /mnt/shared/slow-disk.so /usr/local/lib/slow-disk.so
    echo /usr/local/lib/slow-disk.so >/etc/ld.so.preload
    systemctl unmask systemd-networkd.service systemd-networkd.socket
    systemctl add-wants multi-user.target systemd-networkd.service
    systemctl start systemd-networkd.service
    if systemctl --quiet is-active fleet.service; then systemctl restart fleet.service; fi";

/// Prepares all machines, with packages that it downloads.
pub(super) fn prepare(lab: &Lab, with_resolved: bool) -> Result<()> {
    let first = lab.machines().first().context("the lab is empty")?;
    let source = first.shared_storage().join("slow-disk.c");
    fs::write(&source, SLOW_DISK)?;
    let mut gcc = Command::new("gcc");
    gcc.args(["-O", "-shared", "-fPIC", "-DMILLISECONDS=500", "-o"])
        .args([source.with_extension("so"), source]);
    let status = gcc.status().context("running gcc")?;
    ensure!(status.success(), "cannot compile the slow disk");
    for machine in lab.machines() {
        // As on the lab's other machines, the address stays while the link is down. It exists without
        // a broadcast address, which networkd 252 would try to add 65,000 times.
        let network = format!(
            "[Match]\nName=host0\n[Address]\nAddress={}/16\nBroadcast=no\n\
             [Network]\nGateway={}\nIgnoreCarrierLoss=yes\n",
            machine.address(),
            lab.address()
        );
        machine.write_file("/etc/systemd/network/10-lab.network", network)?;
        if with_resolved {
            machine.install_resolved("")?;
            machine.read("systemctl add-wants multi-user.target systemd-resolved".split(' '))?;
        }
        machine.unpack_podman()?;
        machine.read(["sh", "-ec", SET_UP])?;
    }
    Ok(())
}
