//! Two machines with the same machine-id, as after cloning a disk.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{
    SLEEP, TTL, active_since, ensure_failed_with, fleet, read_uptime_copy, run_story, stderr_of,
};

const MACHINE_ID_FILE: &str = "/etc/machine-id";

/// Waits until the standard error of `list-machines` contains a text.
fn wait_for_warning(cluster: &Cluster, words: &str) -> Result<String> {
    wait_for_text(&[words], || {
        Ok(stderr_of(&cluster.try_fleetctl("list-machines")?))
    })
}

/// Boots `m4` with a copy of the disk of `m2`.
fn boot_copy(cluster: &mut Cluster) -> Result<()> {
    let disk = cluster.machine("m2")?.root();
    let fleet = fleet()?.conf("metadata=name=m2");
    cluster.lab.boot_with(4, |copy| {
        copy.install(&fleet)?;
        let mut cp = Command::new("cp");
        cp.args(["--archive", "--parents", "--remove-destination"]);
        cp.args(["etc/machine-id", "etc/systemd/system", "var/lib/fleet"]);
        ensure!(cp.arg(copy.root()).current_dir(&disk).status()?.success());
        Ok(())
    })
}

/// Waits until `cluster status` on a machine names the member `m2` and its copy `m4`.
fn wait_until_both_are_named(machine: &Machine) -> Result<()> {
    let status = || {
        let output = machine.run(["fleetctl", "cluster", "status"])?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned() + &stderr_of(&output))
    };
    wait_for_text(
        &["10.99.0.14", "is a copy of member", "at 10.99.0.12:7443"],
        status,
    )
    .map(drop)
}

/// The copy has the member's certificate and vote. The third voter is off, so that the cluster needs
/// the original.
#[test]
fn a_copy_of_a_member_stays_out() -> Result<()> {
    run_story("copied-member-s", 3, Backing::EmbeddedStore, |cluster| {
        let fenced = format!("{SLEEP}[X-Fleet]\nFence=yes\nMachineMetadata=name=m2\n");
        cluster.start("db.service", &fenced)?;
        let pid = cluster.machine("m2")?.main_pid("db.service")?;
        cluster.machine("m3")?.kill()?;
        boot_copy(cluster)?;
        let (first, original, copy) = (
            cluster.machine("m1")?,
            cluster.machine("m2")?,
            cluster.machine("m4")?,
        );

        // the copy finds the original when it boots
        [copy, first, original]
            .into_iter()
            .try_for_each(wait_until_both_are_named)?;
        wait_for_warning(cluster, "10.99.0.14 cannot join: 10.99.0.12")?;
        let join = copy.run(["fleetctl", "cluster", "join", "10.99.0.11"])?;
        ensure_failed_with(&join, "is a copy of member")?;

        // a copy whose network comes late starts its store, and is refused by the members
        copy.cut()?;
        copy.read(["rm", "/var/lib/fleet/identity/copy-of"])?;
        copy.read(["systemctl", "restart", "--no-block", "fleet.service"])?;
        wait_for_text(&["waiting for the cluster's store"], || {
            copy.journal("fleet.service")
        })?;
        copy.heal()?;
        wait_until_both_are_named(copy)?;

        cluster.start(
            "new.service",
            &format!("{SLEEP}[X-Fleet]\nMachineOf=db.service\n"),
        )?;
        ensure!(original.property("new.service", "ActiveState")? == "active");
        ensure!(original.property("fleet.service", "NRestarts")? == "0");

        // with an ID of its own, it joins
        copy.read(["sh", "-c", "systemd-id128 new > /etc/machine-id"])?;
        let token = cluster.fleetctl("cluster token")?;
        copy.read(["sh", "-c", token.lines().last().context("no join command")?])?;
        ensure!(
            original.main_pid("db.service")? == pid,
            "the original was disturbed"
        );
        let started = copy.property("db.service", "ExecMainStartTimestampMonotonic")?;
        ensure!(started == "0", "the copy has started the fenced unit");
        Ok(())
    })
}

/// The copy cannot be told from the member at a new address, except by its hardware.
fn a_copy_replaces_a_member_that_is_cut_off_after_its_fenced_units() -> Result<()> {
    run_story("copy-replaces-s", 3, Backing::EmbeddedStore, |cluster| {
        let slow =
            "ExecStop=/bin/sleep 8\nExecStopPost=/bin/cp /proc/uptime /root/down\nTimeoutStopSec=9";
        cluster.start(
            "db.service",
            &format!("{SLEEP}{slow}\n[X-Fleet]\nFence=yes\nMachineMetadata=name=m2\n"),
        )?;
        cluster.machine("m2")?.cut()?;
        boot_copy(cluster)?;
        let (original, copy) = (cluster.machine("m2")?, cluster.machine("m4")?);
        wait_for_text(&["running"], || copy.property("db.service", "SubState"))?;
        let down = read_uptime_copy(cluster, "m2", "/root/down")?;
        ensure!(
            down < active_since(cluster, "m4", "db.service")?,
            "it ran twice"
        );

        // the original is the second one now, until an operator decides
        original.heal()?;
        wait_for_output(cluster, "cluster status", "10.99.0.12 is a copy of member")?;
        copy.poweroff()?;
        original.read(["fleetctl", "cluster", "join", "10.99.0.11"])?;
        wait_for_text(&["running"], || original.property("db.service", "SubState"))?;
        let status = cluster.fleetctl("cluster status")?;
        ensure!(!status.contains("is a copy"), "{status}");
        Ok(())
    })
}

mod long {
    crate::support::tests!(a_copy_replaces_a_member_that_is_cut_off_after_its_fenced_units);
}

/// Without certificates, as in clusters of fleet 1.0. In others, the certificate names the machine.
#[test]
fn only_one_of_two_machines_with_the_same_id_is_admitted() -> Result<()> {
    run_story("duplicate-e", 3, Backing::Etcd, |cluster| {
        let (second, third) = (
            cluster.machine("m2")?.id().to_owned(),
            cluster.machine("m3")?.id().to_owned(),
        );
        cluster.start(
            "web.service",
            &format!("{SLEEP}[X-Fleet]\nMachineID={second}\n"),
        )?;
        let pid = cluster.machine("m2")?.main_pid("web.service")?;
        let clone = cluster.machine("m3")?;
        clone.kill()?;
        clone.write_file(MACHINE_ID_FILE, format!("{second}\n"))?;
        clone.boot()?;
        let printed = wait_for_warning(cluster, "cannot join")?;
        ensure!(
            printed.contains("10.99.0.12") && printed.contains("10.99.0.13"),
            "{printed}"
        );
        ensure!(
            cluster.machine("m2")?.main_pid("web.service")? == pid,
            "the first one was disturbed"
        );

        // when the first machine loses its lease, the other is admitted; the first must not start
        // its units
        cluster.machine("m2")?.cut()?;
        let runs_new = |name: &str| {
            cluster
                .machine(name)?
                .property("new.service", "ActiveState")
        };
        cluster.write_unit(
            "new.service",
            &format!("{SLEEP}[X-Fleet]\nMachineID={second}\n"),
        )?;
        cluster.fleetctl("start --no-block new")?;
        wait_for("the other one to run it", TTL * 12, || {
            match runs_new("m3") {
                Ok(state) if state == "active" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        cluster.machine("m2")?.heal()?;
        wait_for_warning(cluster, "cannot join")?;
        ensure!(runs_new("m2")? == "inactive", "it runs twice");

        // with different ids, both machines are admitted
        cluster
            .machine("m3")?
            .write_file(MACHINE_ID_FILE, format!("{third}\n"))?;
        cluster.wait_for_members(3)?;
        wait_for("one copy of the new unit", TTL * 4, || {
            match (runs_new("m2"), runs_new("m3")) {
                (Ok(second), Ok(third)) if second == "active" && third == "inactive" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    })
}
