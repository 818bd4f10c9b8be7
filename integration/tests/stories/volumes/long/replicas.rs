//! What a replicated volume keeps, and how it grows.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use super::sequences::{unit, wait_for_files, write};
use super::shell;
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::replicated::{break_checksum, start};
use crate::support::{run_story, wait_until_moved};

/// `btrfs receive` then finds no parent for a difference.
const BREAK_PARENTS: &str = "for it in /var/lib/fleet-volumes/*/snapshots/*/; do btrfs property set -f -ts $it ro false || true; done";

fn update(cluster: &Cluster, unit: &str) -> Result<String> {
    cluster.write_unit("db.service", unit)?;
    cluster.fleetctl("start --replace db.service 2>&1")
}

#[test]
fn a_replica_keeps_all_that_files_can_have() -> Result<()> {
    const FILL: &str = "cd /var/lib/db; echo secret >own; chown clerk:clerk own; chmod 4700 own; ln own link
        truncate -s 1G holes; mkfifo fifo; odd=$(printf 'new\\nline\\377'); touch \"$odd\"
        echo 'a /var/lib/db/holes - - - - u:clerk:rw' | systemd-tmpfiles --create -; chmod o= holes
        for it in outer outer/inner \"outer/$odd\"; do btrfs -q subvolume create \"$it\"; echo 1 >\"$it/file\"; done
        btrfs -q subvolume snapshot -r outer frozen; chmod 755 .";
    const DESCRIBE: &str = "cd /var/lib/db; ls -bAR; cat outer/*/file frozen/file
        stat -c '%N %U %G %a %h %s %y' own link holes fifo; test $(stat -c %b holes) -lt 100
        setpriv --reuid=clerk --regid=clerk --clear-groups test -w holes";
    const READ_IMAGE: &str = "! setpriv --reuid=65534 head -c 1 /var/lib/fleet-volumes/*.img";
    run_story("volume-keeps", 3, Backing::EmbeddedStore, |cluster| {
        for number in 1..=3 {
            shell(
                cluster,
                &format!("m{number}"),
                &format!("useradd -u 400{number} clerk; mkdir -pm 755 /var/lib/fleet-volumes"),
            )?;
        }
        start(cluster, &unit("", ""))?;
        shell(cluster, "m2", READ_IMAGE)?;
        shell(cluster, "m2", FILL)?;
        write(cluster, "m2", "outer/inner/first", &["m1", "m3"])?;
        write(cluster, "m2", "outer/inner/second", &["m1", "m3"])?;
        // at rest, only one snapshot is left
        wait_for_text(&["=1="], || {
            shell(
                cluster,
                "m2",
                "set /var/lib/fleet-volumes/*/snapshots/*.ok; echo =$#=",
            )
        })?;
        let before = shell(cluster, "m2", DESCRIBE)?;
        cluster.fleetctl("move db m3")?;
        let moved = shell(cluster, "m3", DESCRIBE)?;
        ensure!(before == moved, "{before}\n{moved}");
        cluster.wait_for_replicas("db")?;
        cluster.machine("m3")?.kill()?;
        let failed_over = shell(
            cluster,
            &wait_until_moved(cluster, "db.service", "m3")?,
            DESCRIBE,
        )?;
        ensure!(before == failed_over, "{before}\n{failed_over}");
        Ok(())
    })
}

#[test]
fn a_dynamic_user_comes_and_goes() -> Result<()> {
    run_story("volume-user", 3, Backing::EmbeddedStore, |cluster| {
        // fleetd's sandbox hides these images
        shell(
            cluster,
            "m3",
            "mkdir -p /home/images; ln -s /home/images /var/lib/fleet-volumes",
        )?;
        start(cluster, &unit("", ""))?;
        write(cluster, "m2", "first", &[])?;
        for (service, next) in [("DynamicUser=yes", "m3"), ("User=nobody", "m2")] {
            update(cluster, &unit(service, ""))?;
            wait_for_files(cluster, "first")?;
            cluster.fleetctl(&format!("move db {next}"))?;
            cluster.fleetctl("exec db test -w /var/lib/db/first")?;
        }
        Ok(())
    })
}

#[test]
fn a_volume_does_not_outgrow_its_replicas() -> Result<()> {
    const SIZE: &str = "du -m --apparent-size /var/lib/fleet-volumes/*.img";
    run_story("volume-grow", 3, Backing::EmbeddedStore, |cluster| {
        shell(
            cluster,
            "m3",
            "mkdir /var/lib/fleet-volumes; mount -t tmpfs -o size=400M none /var/lib/fleet-volumes",
        )?;
        start(cluster, &unit("", ""))?;
        let output = update(cluster, &unit("", "VolumeSize=500M"))?;
        write(cluster, "m2", "first", &["m1", "m3"])?;
        ensure!(shell(cluster, "m2", SIZE)?.starts_with("300"));
        ensure!(output.contains("cannot grow to 500M"), "{output}");
        wait_for_output(cluster, "why db", "cannot grow to 500M")?;
        update(cluster, &unit("", "VolumeSize=350M"))?;
        wait_for_text(&["350"], || shell(cluster, "m3", SIZE)).map(drop)
    })
}

#[test]
fn a_full_volume_grows_while_its_unit_is_elsewhere() -> Result<()> {
    const FILL: &str = "mountpoint -q /var/lib/db; for n in 1 2 3; do cat /dev/urandom >>/var/lib/db/large || sync -f /var/lib/db; done";
    // btrfs cannot free this subvolume, so a wait for free space must not depend on it
    const USE_DELETED: &str = "cd /var/lib/fleet-volumes/db-*/; btrfs subvolume create used
        systemd-run --service-type=exec --working-directory=$PWD/used sleep infinity
        btrfs subvolume delete used";
    run_story("volume-stuck", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        shell(cluster, "m2", USE_DELETED)?;
        shell(cluster, "m2", FILL)?;
        let sum = shell(cluster, "m2", "cksum /var/lib/db/large")?;
        cluster.fleetctl("unload db")?;
        let elsewhere = format!("MachineID={}\nVolumeSize=600M", cluster.machine("m3")?.id());
        update(cluster, &unit("", &elsewhere))?;
        wait_for_text(&[&sum], || shell(cluster, "m3", "cksum /var/lib/db/large")).map(drop)
    })
}

#[test]
fn replicas_get_a_full_copy_when_a_difference_fails() -> Result<()> {
    // the full copy does not fit beside the old one
    run_story("volume-anew", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        shell(
            cluster,
            "m2",
            "head -c 170M /dev/urandom >/var/lib/db/large",
        )?;
        write(cluster, "m2", "first", &["m1", "m3"])?;
        for machine in ["m1", "m3"] {
            shell(cluster, machine, BREAK_PARENTS)?;
        }
        write(cluster, "m2", "second", &["m1", "m3"])
    })
}

#[test]
fn a_full_volume_is_restored() -> Result<()> {
    const FILL: &str = "cd /var/lib/db; mountpoint -q .; rm large; for n in 1 2 3; do cat /dev/urandom >>log || sync -f .; done";
    run_story("volume-refill", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        shell(cluster, "m2", "head -c 60M /dev/urandom >/var/lib/db/large")?;
        cluster.fleetctl("volume backup db")?;
        shell(
            cluster,
            "m2",
            "btrfs subvolume delete /var/lib/fleet-volumes/*/backup-*",
        )?;
        shell(cluster, "m2", FILL)?;
        cluster.fleetctl("volume restore --yes db")?;
        wait_for_files(cluster, "large")?;
        shell(cluster, "m2", "test -s /var/lib/.fleet/db/replaced-*/log")?;
        write(cluster, "m2", "later", &["m1", "m3"])
    })
}

#[test]
fn a_damaged_block_is_neither_restored_nor_copied() -> Result<()> {
    run_story("volume-rot", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        let sum = shell(
            cluster,
            "m2",
            "cd /var/lib/db; (echo precious; seq 100000) >large; cksum <large",
        )?;
        write(cluster, "m2", "first", &["m1", "m3"])?;
        cluster.fleetctl("volume backup db")?;
        break_checksum(cluster, "m2")?;
        shell(cluster, "m3", BREAK_PARENTS)?;
        write(cluster, "m2", "second", &["m1"])?;
        wait_for_output(cluster, "why db", "cannot read all its data")?;
        cluster.fleetctl("volume restore --yes db")?;
        ensure!(shell(cluster, "m2", "cksum </var/lib/db/large")? == sum);
        Ok(())
    })
}

#[test]
fn files_that_appear_beside_a_subvolume_arrive_unchanged() -> Result<()> {
    const WORK: &str = "cd /var/lib/db; btrfs subvolume create nested; for n in $(seq 60); do echo $n >nested/$n; done
        for n in $(seq 600); do echo $n >file$n; ln -s file$n link$n; sleep 0.02; done";
    const DESCRIBE: &str =
        "cd /var/lib/db; find . ! -type d -printf '%p %y %s %l\\n' | sort | cksum";
    run_story("volume-busy", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        shell(cluster, "m2", WORK)?;
        let before = shell(cluster, "m2", DESCRIBE)?;
        cluster.fleetctl("move db m3")?;
        ensure!(shell(cluster, "m3", DESCRIBE)? == before);
        Ok(())
    })
}

#[test]
fn the_replicas_of_an_idle_volume_repair_their_images() -> Result<()> {
    const LIST: &str = "cd /var/lib/fleet-volumes; test -w */; ls *.img */snapshots/*/first";
    run_story("volume-idle", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        write(cluster, "m2", "first", &["m1", "m3"])?;
        shell(cluster, "m1", "rm /var/lib/fleet-volumes/*.img")?;
        let remount = "set /var/lib/fleet-volumes/*/; mountpoint -q $1; mount -o remount,ro $1";
        // it fails while a file is open for writing
        wait_for_text(&[], || shell(cluster, "m3", remount))?;
        for machine in ["m1", "m3"] {
            wait_for_text(&["first"], || shell(cluster, machine, LIST))?;
        }
        cluster.wait_for_replicas("db")?;
        cluster.machine("m2")?.kill()?;
        wait_until_moved(cluster, "db.service", "m2")?;
        wait_for_files(cluster, "first").map(drop)
    })
}

/// flock takes the place of a `btrfs send` to a replica that does not read.
#[test]
fn a_snapshot_is_sent_to_one_replica_at_a_time() -> Result<()> {
    const OCCUPY: &str = "sync; cd /var/lib/fleet-volumes/*/snapshots
        for it in *; do systemd-run -q -p Type=notify -p NotifyAccess=all \
            flock $PWD/$it sh -c 'systemd-notify --ready; sleep infinity'; done; ls";
    const RECEIVED: &str =
        "cd /var/lib/fleet-volumes; ls *.img >&2; cd */snapshots; dirname */first; ls */first >&2";
    run_story("volume-occupied", 3, Backing::EmbeddedStore, |cluster| {
        start(cluster, &unit("", ""))?;
        write(cluster, "m2", "first", &["m1", "m3"])?;
        let occupied = shell(cluster, "m2", OCCUPY)?;
        shell(cluster, "m1", "rm /var/lib/fleet-volumes/*.img")?;
        let received = wait_for_text(&[], || shell(cluster, "m1", RECEIVED))?;
        ensure!(
            received.lines().all(|name| !occupied.contains(name)),
            "{received} is one of {occupied}"
        );
        cluster.wait_for_replicas("db").map(drop)
    })
}
