//! A replicated volume on a machine with its own kernel and disks: the order of mounts at a shutdown
//! and a boot.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, VirtualMachine, wait_for};

use crate::eventually::{TIMEOUT, wait_for_output};
use crate::support::run_story;
use crate::volumes::{REPLICATE, ensure_complete, start_ledger, wait_for_start};

/// The mounts of the volume, of the disk with its image, and of the disk with its directory.
const VOLUME: &str = "var-lib-orders.mount";
const IMAGES: &str = r"var-lib-fleet\x2dvolumes.mount";
const STATE: &str = "var-lib.mount";

/// What the kernel says of a disk that was not unmounted.
const REPLAY: &str = "recovery complete";

#[test]
fn a_volume_survives_a_real_reboot_shutdown_and_power_cut() -> Result<()> {
    run_story("volume-vm", 2, Backing::EmbeddedStore, |cluster| {
        // an emulated machine needs many seconds to renew its lease while systemd reloads
        let fleet = Fleet::built()?.conf("agent_ttl=40s").conf("verbosity=1");
        let guest = VirtualMachine::create(&cluster.lab, &fleet.disabled())?;
        tell(cluster, &guest).with_context(|| {
            let log = guest.read("journalctl --unit=fleet --unit=orders");
            format!(
                "---- m3 ----\n{}\n",
                log.unwrap_or_else(|_| guest.console())
            )
        })
    })
}

/// The starts of the program are numbered, so that one on an empty directory cannot pass unseen.
fn tell(cluster: &Cluster, guest: &VirtualMachine) -> Result<()> {
    guest.read(cluster.fleetctl("cluster token")?.trim())?;
    cluster.wait_for_votes()?;
    let options = format!("{REPLICATE}\nVolumeMaxLossSec=5min");
    start_ledger(cluster, "orders", &options)?;
    move_to_guest(cluster, 2)?;
    // without this order, a shutdown or a boot would fail only now and then
    for unit in [VOLUME, "fleet.service"] {
        let earlier = guest.read(&format!(
            "systemctl list-dependencies --full --after {unit}"
        ))?;
        ensure!(earlier.contains(IMAGES), "{earlier}");
    }

    println!("an announced reboot keeps the last writes");
    cluster.fleetctl("cordon m3 --grace 20min")?;
    guest.shut_down("reboot")?;
    guest.boot()?;
    ensure_clean_shutdown(guest)?;
    ensure_complete(cluster, "orders", 3, "m3")?;

    println!("a shutdown hands them over");
    cluster.fleetctl("uncordon m3")?;
    wait_for_two_replicas(cluster)?;
    guest.shut_down("poweroff")?;
    let start = wait_for_start(cluster, "orders", 4)?;
    ensure!(
        start.machine != "m3" && start.missing == [0, 0],
        "{start:?}"
    );
    guest.boot()?;
    ensure_clean_shutdown(guest)?;
    move_to_guest(cluster, 5)?;

    println!("after a power cut, not even an enabled unit starts without its volume");
    guest.read(
        "cd /etc/systemd/system/multi-user.target.wants && ln -s ../orders.service && sync .",
    )?;
    guest.kill()?;
    let start = wait_for_start(cluster, "orders", 6)?;
    ensure!(start.machine != "m3" && start.count > 0, "{start:?}");
    wait_for_output(cluster, "events orders", "continues with its replica")?;
    guest.boot()?;
    let boot = guest.read("journalctl --boot --output=cat")?;
    ensure!(boot.contains(REPLAY), "{boot}");
    ensure!(!boot.contains("Started orders"), "{boot}");
    wait_for_output(cluster, "volume list", "replaced")?;
    move_to_guest(cluster, 7)
}

fn move_to_guest(cluster: &Cluster, start: usize) -> Result<()> {
    cluster.wait_for_replicas("orders")?;
    cluster.fleetctl("move orders m3")?;
    ensure_complete(cluster, "orders", start, "m3")?;
    wait_for_two_replicas(cluster)
}

/// They may be older than elsewhere: the guest needs seconds to send a snapshot.
fn wait_for_two_replicas(cluster: &Cluster) -> Result<()> {
    wait_for("two replicas", TIMEOUT, || {
        let list = cluster.fleetctl("volume list orders")?;
        ensure!(list.matches("s)").count() == 2, "{list}");
        Ok(())
    })
}

/// Checks that the previous boot has taken the volume down from the top, and left nothing to repair.
fn ensure_clean_shutdown(guest: &VirtualMachine) -> Result<()> {
    let log = guest.read("journalctl --boot=-1 --output=cat")?;
    let steps = [
        "Stopped orders.service",
        &format!("{VOLUME}: Deactivated successfully"),
        &format!("Unmounting {IMAGES}"),
        &format!("Unmounted {IMAGES}"),
        &format!("Unmounted {STATE}"),
    ];
    let mut rest = log.as_str();
    for step in steps {
        let found = rest.split_once(step);
        rest = found
            .with_context(|| format!("no {step:?} in its place:\n{log}"))?
            .1;
    }
    ensure!(!log.contains("Failed unmounting"), "{log}");
    let kernel = guest.read("journalctl --dmesg --output=cat")?;
    ensure!(
        !kernel.contains(REPLAY) && !kernel.contains("tree-log replay"),
        "{kernel}"
    );
    Ok(())
}
