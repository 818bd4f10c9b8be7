//! The snapshots of a replicated volume give back the space of data that its unit has deleted.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, wait_for};

use super::REPLICATE;
use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{SLEEP, run_story, shell};

/// Starts a unit with an empty volume of 300 MiB, and returns its machine.
fn start_idle(cluster: &Cluster) -> Result<String> {
    let unit = format!("{SLEEP}StateDirectory=idle\n[X-Fleet]\n{REPLICATE}\n");
    cluster.start("idle.service", &unit)?;
    cluster.wait_active("idle.service")
}

#[test]
fn a_file_that_is_rewritten_each_second_does_not_fill_a_volume() -> Result<()> {
    const REWRITE: &str =
        "for n in $(seq 60); do head -c 16M /dev/urandom >/var/lib/idle/cache; sleep 1; done";
    run_story("volume-rewrite", 3, Backing::EmbeddedStore, |cluster| {
        let holder = start_idle(cluster)?;
        cluster.wait_for_replicas("idle")?;
        shell(cluster, &holder, REWRITE)?;
        cluster.wait_for_replicas("idle").map(drop)
    })
}

#[test]
fn an_incomplete_snapshot_does_not_keep_a_volume_full() -> Result<()> {
    // a full image has no room for the mark that completes a snapshot
    const FILL: &str = "cd /var/lib/fleet-volumes/idle-*/; mountpoint -q .
        head -c 272M /dev/zero >live/large; btrfs subvolume snapshot -r live snapshots/1-1; rm live/large";
    const REFILL: &str = "fallocate -l 100M /var/lib/idle/last";
    // with a replica, the next round would delete that snapshot
    run_story("volume-incomplete", 1, Backing::EmbeddedStore, |cluster| {
        let holder = start_idle(cluster)?;
        shell(cluster, &holder, FILL)?;
        // fleetd takes up to a minute to notice a full image, and another one to act
        wait_for("free space", 2 * TIMEOUT, || {
            shell(cluster, &holder, REFILL).map_err(|error| format!("{error:#}"))
        })
        .map(drop)
    })
}

#[test]
fn a_full_volume_recovers_when_data_is_deleted() -> Result<()> {
    const FILL: &str = "cd /var/lib/idle; for n in 1 2 3; do head -c 140M /dev/urandom >large || true; sync .; \
                        rm large; done";
    // what occupies the image, and which task works on it
    const DESCRIBE: &str = "cd /var/lib/fleet-volumes/idle-*/; set +e; exec 2>&1
        df -k .; du -slm live snapshots/*/; tail pin-*; btrfs subvolume list -d .
        ps -o etimes,stat,wchan:20,args -C btrfs,fleetd";
    run_story("volume-fill", 3, Backing::EmbeddedStore, |cluster| {
        let holder = start_idle(cluster)?;
        shell(
            cluster,
            &holder,
            "head -c 140M /dev/urandom >/var/lib/idle/first; sync /var/lib/idle",
        )?;
        cluster.wait_for_replicas("idle")?;
        shell(cluster, &holder, &format!("{FILL}; rm first"))?;
        let refill = || {
            shell(
                cluster,
                &holder,
                "head -c 100M /dev/urandom >/var/lib/idle/last; echo written",
            )
        };
        wait_for_text(&["written"], refill).with_context(|| {
            shell(cluster, &holder, DESCRIBE).unwrap_or_else(|error| format!("{error:#}"))
        })?;
        let other = if holder == "m1" { "m2" } else { "m1" };
        cluster.wait_for_replicas("idle")?;
        let sum = shell(cluster, &holder, "cksum /var/lib/idle/*")?;
        cluster.fleetctl(&format!("move idle {other}"))?;
        ensure!(shell(cluster, other, "cksum /var/lib/idle/*")? == sum);
        Ok(())
    })
}

#[test]
fn the_space_of_a_volume_is_reserved_again_after_fstrim() -> Result<()> {
    const IS_RESERVED: &str = "test $(du -m /var/lib/fleet-volumes/idle-*.img | cut -f1) -ge 300";
    run_story("volume-trim", 1, Backing::EmbeddedStore, |cluster| {
        let holder = start_idle(cluster)?;
        let fill = "head -c 9M /dev/urandom >/var/lib/idle/data; cksum /var/lib/idle/data";
        let sum = shell(cluster, &holder, fill)?;
        shell(
            cluster,
            &holder,
            &format!("sync /var/lib/idle/data; fstrim /var/lib/idle; ! {IS_RESERVED}"),
        )?;
        wait_for("the reservation", TIMEOUT, || {
            shell(cluster, &holder, IS_RESERVED).map_err(|error| format!("{error:#}"))
        })?;
        let read =
            "dd if=/var/lib/idle/data iflag=nocache count=0 status=none; cksum /var/lib/idle/data";
        ensure!(shell(cluster, &holder, read)? == sum);
        Ok(())
    })
}
