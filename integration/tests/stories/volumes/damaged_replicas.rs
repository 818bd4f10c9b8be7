//! Releases before 1.7.0 could damage a replica, and compared none. The cluster finds the damage on
//! such disks, and leaves the other replicas alone.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, wait_for};

use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
use crate::support::{SLEEP, ensure_undisturbed, replicated, run_story, running_units, shell};

const CHECKSUM: &str = "cksum </var/lib/db/large";

/// Overwrites a page of `large` with zeros in all snapshots. `btrfs property` would also remove the
/// mark of a received snapshot, so that the holder would send a full copy.
const DAMAGE: &str = r#"
import fcntl, glob, os, struct
SET_FLAGS, READ_ONLY = 0x4008941A, 2
for snapshot in glob.glob("/var/lib/fleet-volumes/*/snapshots/*/"):
    directory = os.open(snapshot, os.O_RDONLY)
    fcntl.ioctl(directory, SET_FLAGS, struct.pack("Q", 0))
    with open(snapshot + "large", "r+b") as file:
        os.pwrite(file.fileno(), bytes(4096), 8192)
        os.fsync(file.fileno())
    fcntl.ioctl(directory, SET_FLAGS, struct.pack("Q", READ_ONLY))
"#;

/// Prints the checksum of `large` in the newest complete snapshot, and its note.
const DESCRIBE_REPLICA: &str = "note=$(ls /var/lib/fleet-volumes/*/snapshots/*.ok | tail -n 1)
    cksum <${note%.ok}/large; cat $note";

/// Prints the checksums of `large` in the data that a machine has set aside.
const SET_ASIDE: &str = "for it in /var/lib/.fleet/db/replaced-*/large; do cksum <$it; done";

/// Starts `db.service` on m2, with the file `large`. Returns its checksum.
fn start(cluster: &Cluster, megabytes: u32) -> Result<String> {
    let unit = "StateDirectory=db\n[X-Fleet]\nVolumeMode=replicate\nVolumeSize=300M\n";
    replicated::start(cluster, &format!("{SLEEP}{unit}"))?;
    let fill = format!(
        "cd /var/lib/db; truncate -s 1G sparse; ln sparse link
        (echo precious; head -c {megabytes}M /dev/urandom) >new; mv new large"
    );
    shell(cluster, "m2", &fill)?;
    let checksum = shell(cluster, "m2", CHECKSUM)?;
    // at rest, only one snapshot is left
    let count = "set /var/lib/fleet-volumes/*/snapshots/*/; echo =$#=; cksum <$1/large";
    for machine in ["m1", "m3"] {
        wait_for_text(&["=1=", &checksum], || shell(cluster, machine, count))?;
    }
    Ok(checksum)
}

fn damage(cluster: &Cluster, machine: &str) -> Result<()> {
    let before = shell(cluster, machine, DESCRIBE_REPLICA)?;
    cluster.machine(machine)?.read(["python3", "-c", DAMAGE])?;
    ensure!(shell(cluster, machine, DESCRIBE_REPLICA)? != before);
    Ok(())
}

/// Gives the snapshots of these replicas the notes of 1.6.0, and restarts fleetd as an upgrade does.
/// The time of a note is part of it.
fn forget_comparisons(cluster: &Cluster, machines: &[&str]) -> Result<()> {
    const SCRIPT: &str = r#"for note in /var/lib/fleet-volumes/*/snapshots/*.ok; do
        sed 's/,"fidelity":"Exact"//' $note >$note.new; touch -r $note $note.new; mv $note.new $note
    done
    systemctl restart fleet"#;
    let mut machines = machines.iter();
    machines.try_for_each(|machine| shell(cluster, machine, SCRIPT).map(drop))?;
    cluster.wait_for_members(3)
}

/// Waits until these replicas have the checksum, and know that they are exact.
fn wait_until_exact(cluster: &Cluster, machines: [&str; 2], checksum: &str) -> Result<()> {
    for machine in machines {
        let describe = || shell(cluster, machine, DESCRIBE_REPLICA);
        wait_for_text(&[checksum, r#""fidelity":"Exact""#], describe)?;
    }
    cluster.wait_for_replicas("db")
}

fn run(name: &str, story: fn(&mut Cluster) -> Result<()>) -> Result<()> {
    run_story(&format!("{name}-s"), 3, Backing::EmbeddedStore, story)
}

#[test]
fn a_damaged_replica_is_renewed_while_its_unit_writes() -> Result<()> {
    const WRITE: &str = "systemd-run sh -c 'while sleep 0.2; do date >>/var/lib/db/log; done'";
    const LEFTOVERS: &str = "set /var/lib/fleet-volumes/*/compared-*; test ! -e $1";
    run("zeros", |cluster| {
        let checksum = start(cluster, 20)?;
        damage(cluster, "m1")?;
        let before = running_units(cluster)?;
        forget_comparisons(cluster, &["m1", "m3"])?;
        shell(cluster, "m2", WRITE)?;
        wait_until_exact(cluster, ["m1", "m3"], &checksum)?;
        for machine in ["m1", "m2", "m3"] {
            wait_for_text(&[], || shell(cluster, machine, LEFTOVERS))?;
        }
        ensure!(shell(cluster, "m1", SET_ASIDE)? != checksum);
        ensure!(shell(cluster, "m3", SET_ASIDE).is_err());
        ensure_undisturbed(cluster, &before)
    })
}

#[test]
fn a_move_waits_until_the_replica_is_compared() -> Result<()> {
    run("zeros-move", |cluster| {
        let checksum = start(cluster, 20)?;
        damage(cluster, "m1")?;
        forget_comparisons(cluster, &["m1", "m3"])?;
        cluster.fleetctl("move db m1")?;
        ensure!(shell(cluster, "m1", CHECKSUM)? == checksum);
        Ok(())
    })
}

/// The move takes the damaged replica, as it did before 1.7.0.
fn the_right_data_is_set_aside_after_a_move_to_a_damaged_replica() -> Result<()> {
    run("zeros-holder", |cluster| {
        let right = start(cluster, 20)?;
        damage(cluster, "m1")?;
        cluster.fleetctl("move db m1")?;
        cluster.wait_for_replicas("db")?;
        forget_comparisons(cluster, &["m2", "m3"])?;
        wait_until_exact(cluster, ["m2", "m3"], &shell(cluster, "m1", CHECKSUM)?)?;
        ensure!(shell(cluster, "m3", SET_ASIDE)? == right);
        Ok(())
    })
}

/// The data does not fit into an image twice.
fn two_damaged_replicas_are_renewed_in_turn() -> Result<()> {
    const HAS_REPLICA: &str = "ls /var/lib/fleet-volumes/*/snapshots/*.ok";
    run("zeros-both", |cluster| {
        let checksum = start(cluster, 160)?;
        damage(cluster, "m1")?;
        replicated::break_checksum(cluster, "m3")?;
        forget_comparisons(cluster, &["m1", "m3"])?;
        let mut was_unprotected = false;
        wait_for("two new replicas", TIMEOUT, || {
            // m1 is asked twice, because the turn may pass in either direction meanwhile
            let has_none = |machine| shell(cluster, machine, HAS_REPLICA).is_err();
            was_unprotected |= ["m1", "m3", "m1"].into_iter().all(has_none);
            for machine in ["m1", "m3"] {
                ensure!(shell(cluster, machine, DESCRIBE_REPLICA)?.contains(&checksum));
            }
            Ok(())
        })?;
        ensure!(!was_unprotected);
        wait_until_exact(cluster, ["m1", "m3"], &checksum)
    })
}

/// The disks have no room for the damaged data, so that neither replica is renewed.
fn a_damaged_replica_does_not_take_over() -> Result<()> {
    const SMALL_DISK: &str = "mkdir -p /var/lib/.fleet/db
        mount -t tmpfs -o size=100M none /var/lib/.fleet/db";
    run("zeros-lost", |cluster| {
        let checksum = start(cluster, 200)?;
        for machine in ["m1", "m3"] {
            shell(cluster, machine, SMALL_DISK)?;
            damage(cluster, machine)?;
        }
        forget_comparisons(cluster, &["m1", "m3"])?;
        wait_for_output(cluster, "why db", "its disk cannot take the old data")?;
        wait_for_output(cluster, "why db", "damaged or differs")?;
        cluster.machine("m2")?.kill()?;
        wait_for_output(cluster, "why db", "fleetctl volume adopt")?;
        wait_for_output(cluster, "why db", "does not take over by itself")?;
        let plan = cluster.fleetctl("volume adopt --dry-run db")?;
        ensure!(plan.contains("(differs)"), "{plan}");
        cluster.machine("m2")?.boot()?;
        ensure!(cluster.wait_active("db.service")? == "m2");
        ensure!(shell(cluster, "m2", CHECKSUM)? == checksum);
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        a_damaged_replica_does_not_take_over,
        the_right_data_is_set_aside_after_a_move_to_a_damaged_replica,
        two_damaged_replicas_are_renewed_in_turn,
    }
}
