//! A second failure follows the first.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use super::{REPLICATE, shell};
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::replicated::start;
use crate::support::{SLEEP, ensure_failed_with, run_story, wait_until_moved};

pub(super) fn unit(service: &str, options: &str) -> String {
    format!(
        "{SLEEP}StateDirectory=db\n{service}\n[X-Fleet]\nUpdateSettleSec=1\n{REPLICATE}\n{options}\n"
    )
}

/// Writes a file on the holder, and waits until these machines have it in a complete snapshot.
pub(super) fn write(cluster: &Cluster, holder: &str, file: &str, replicas: &[&str]) -> Result<()> {
    shell(
        cluster,
        holder,
        &format!("echo written >/var/lib/db/{file}"),
    )?;
    let read = format!(
        "for it in /var/lib/fleet-volumes/*/snapshots/*.ok; do cat ${{it%.ok}}/{file} || true; done"
    );
    replicas
        .iter()
        .try_for_each(|it| wait_for_text(&["written"], || shell(cluster, it, &read)).map(drop))
}

/// Waits until the unit runs on these files.
pub(super) fn wait_for_files(cluster: &Cluster, files: &str) -> Result<()> {
    wait_for_output(
        cluster,
        "exec db sh -c 'cd /var/lib/db; echo : * :'",
        &format!(": {files} :"),
    )
}

/// Leaves m2 with the data from before its failover, and m1 with the only replica of the later data.
fn lose_two_holders(cluster: &Cluster) -> Result<()> {
    start(cluster, &unit("", "VolumeMaxLossSec=5"))?;
    write(cluster, "m2", "first", &["m1", "m3"])?;
    cluster.machine("m2")?.kill()?;
    if wait_until_moved(cluster, "db.service", "m2")? != "m3" {
        cluster.fleetctl("move db m3")?;
    }
    write(cluster, "m3", "second", &["m1"])?;
    ensure_failed_with(
        &cluster.try_fleetctl("what-if --lose m3")?,
        "would not be writable",
    )?;
    // no holder can vouch for so small a loss, and a replica that has been off cannot know it
    cluster.write_unit("db.service", &unit("", "VolumeMaxLossSec=1"))?;
    cluster.fleetctl("start --replace db.service")?;
    let latest = "journalctl -u fleet | grep -E 'in sync|keeps up' | tail -n 1";
    wait_for_text(&["no replica keeps up"], || shell(cluster, "m3", latest))?;
    cluster.machine("m3")?.kill()?;
    cluster.machine("m1")?.kill()?;
    let is_old =
        "test -z \"$(find /var/lib/fleet-volumes -name '*.img' -newermt '-6 seconds')\"; echo old";
    cluster.machine("m1")?.boot()?;
    wait_for_text(&["old"], || shell(cluster, "m1", is_old))?;
    cluster.machine("m2")?.boot()?;
    wait_for_output(cluster, "volume list", "replaced")?;
    wait_for_output(cluster, "why db", "fleetctl volume adopt")
}

#[test]
fn adopt_continues_with_the_newest_data_after_two_failures() -> Result<()> {
    run_story("volume-adopt", 3, Backing::EmbeddedStore, |cluster| {
        lose_two_holders(cluster)?;
        let output = cluster.fleetctl("volume adopt --yes db 2>&1")?;
        ensure!(
            output.contains("DATA OF") && output.contains("with the replica of"),
            "{output}"
        );
        wait_for_files(cluster, "first second")
    })
}

#[test]
fn a_replica_keeps_what_an_operator_passes_over() -> Result<()> {
    run_story("volume-older", 3, Backing::EmbeddedStore, |cluster| {
        lose_two_holders(cluster)?;
        cluster.fleetctl("volume adopt --yes --machine m2 db")?;
        wait_for_files(cluster, "first")?;
        write(
            cluster,
            &cluster.wait_active("db.service")?,
            "third",
            &["m1"],
        )?;
        shell(
            cluster,
            "m1",
            "test -s /var/lib/.fleet/db/replaced-*/second",
        )?;
        let id = &cluster.machine("m1")?.id()[..8];
        wait_for_output(cluster, "volume list db | grep replaced", id)
    })
}

#[test]
fn a_holder_without_its_disk_fails_over() -> Result<()> {
    run_story("volume-disk", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        write(cluster, "m2", "first", &["m1", "m3"])?;
        let holder = cluster.machine("m2")?;
        cluster.fleetctl("cordon --grace 10min m2")?;
        holder.poweroff()?;
        std::fs::remove_dir_all(holder.root().join("var/lib/fleet-volumes"))?;
        holder.boot()?;
        let next = wait_until_moved(cluster, "db.service", "m2")?;
        write(cluster, &next, "second", &["m2"])?;

        // this disk fails while the unit runs
        shell(cluster, &next, "rm /var/lib/fleet-volumes/*.img")?;
        wait_until_moved(cluster, "db.service", &next)?;
        wait_for_files(cluster, "first second")?;
        cluster.wait_for_replicas("db")
    })
}

#[test]
fn replicas_keep_what_a_holder_has_lost_in_a_rollback_of_its_disk() -> Result<()> {
    run_story("volume-past", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        write(cluster, "m2", "first", &["m1", "m3"])?;
        cluster.fleetctl("cordon --grace 10min m2")?;
        let holder = cluster.machine("m2")?;
        holder.poweroff()?;
        let images = std::fs::read_dir(holder.root().join("var/lib/fleet-volumes"))?;
        let image = images
            .last()
            .transpose()?
            .map(|it| it.path().with_extension("img"))
            .unwrap_or_default();
        let earlier = holder.root().join("earlier.img");
        std::fs::copy(&image, &earlier)?;
        holder.boot()?;
        wait_for_files(cluster, "first")?;
        write(cluster, "m2", "second", &["m1", "m3"])?;
        holder.poweroff()?;
        std::fs::rename(&earlier, &image)?;
        holder.boot()?;
        wait_for_text(&["written"], || {
            shell(cluster, "m1", "cat /var/lib/.fleet/db/replaced-*/second")
        })
        .map(drop)
    })
}

#[test]
fn a_copy_that_is_stopped_does_not_count_as_complete() -> Result<()> {
    // the last copy of the move stops its own service once, before it has the file `last`; reloads do no harm
    const RSYNC: &str = r#"#!/bin/sh
        systemctl daemon-reload
        /usr/bin/rsync "$@" || exit
        for it in /var/lib/.fleet/db/*/last; do
            if test -e $it && mkdir /run/stopped; then
                rm $it
                systemctl stop $(grep -om1 "fleet-volume-.*service" /proc/self/cgroup)
            fi
        done"#;
    run_story("volume-stopped", 2, Backing::EmbeddedStore, |cluster| {
        let options =
            "StateDirectory=db\nExecStop=touch /var/lib/db/last\n[X-Fleet]\nVolumeMode=follow";
        cluster.fleetctl("cordon m2")?;
        cluster.start("db.service", &format!("{SLEEP}{options}\n"))?;
        cluster.fleetctl("uncordon m2")?;
        let install = format!("cd /usr/local/bin; echo '{RSYNC}' >rsync; chmod +x rsync");
        shell(cluster, "m2", &install)?;
        cluster.try_fleetctl("move db m2")?;
        wait_for_files(cluster, "last")?;
        shell(cluster, "m2", "test -d /run/stopped").map(drop)
    })
}
