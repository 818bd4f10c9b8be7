//! An upgrade finds the replicas that an earlier release has damaged, and leaves the others alone.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Version};

use super::{install, present, run};
use crate::eventually::wait_for_text;
use crate::support::{SLEEP, ensure_undisturbed, running_units, shell};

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

/// Starts `db.service` on m2, and damages the replica of m1. Returns the right checksum.
fn start_with_damaged_replica(cluster: &Cluster) -> Result<String> {
    cluster.wait_for_votes()?;
    cluster.fleetctl("cordon m1 m3")?;
    let unit = "StateDirectory=db\n[X-Fleet]\nVolumeMode=replicate\nVolumeSize=300M\n";
    cluster.start("db.service", &format!("{SLEEP}{unit}"))?;
    cluster.fleetctl("uncordon m1 m3")?;
    cluster.wait_active("db.service")?;
    let fill = "cd /var/lib/db; truncate -s 1T sparse; head -c 20M /dev/urandom >new; mv new large";
    shell(cluster, "m2", fill)?;
    let checksum = shell(cluster, "m2", CHECKSUM)?;
    // at rest, only one snapshot is left
    let count = "set /var/lib/fleet-volumes/*/snapshots/*/; echo =$#=; cksum <$1/large";
    for machine in ["m1", "m3"] {
        wait_for_text(&["=1=", &checksum], || shell(cluster, machine, count))?;
    }
    cluster.machine("m1")?.read(["python3", "-c", DAMAGE])?;
    ensure!(!shell(cluster, "m1", DESCRIBE_REPLICA)?.contains(&checksum));
    Ok(checksum)
}

fn upgrade(cluster: &Cluster, machines: [&str; 3]) -> Result<()> {
    let mut machines = machines.into_iter();
    machines.try_for_each(|name| install(cluster, cluster.machine(name)?, &present()?))
}

#[test]
fn a_damaged_replica_is_renewed_while_its_unit_writes() -> Result<()> {
    const WRITE: &str = "systemd-run sh -c 'while sleep 0.2; do date >>/var/lib/db/log; done'";
    const LEFTOVERS: &str = "set /var/lib/fleet-volumes/*/compared-*; test ! -e $1";
    const SET_ASIDE: &str = "cksum /var/lib/.fleet/db/replaced-*/large";
    let backing = Backing::EmbeddedStore;
    run("zeros", Version::V1_6, backing, |cluster, _| {
        let checksum = start_with_damaged_replica(cluster)?;
        let before = running_units(cluster)?;
        shell(cluster, "m2", WRITE)?;
        upgrade(cluster, ["m1", "m2", "m3"])?;
        for machine in ["m1", "m3"] {
            let describe = || shell(cluster, machine, DESCRIBE_REPLICA);
            wait_for_text(&[&checksum, r#""is_exact":true"#], describe)?;
        }
        for machine in ["m1", "m2", "m3"] {
            wait_for_text(&[], || shell(cluster, machine, LEFTOVERS))?;
        }
        wait_for_text(&[], || shell(cluster, "m1", SET_ASIDE))?;
        ensure!(shell(cluster, "m3", SET_ASIDE).is_err());
        cluster.wait_for_replicas("db")?;
        ensure_undisturbed(cluster, &before)
    })
}

#[test]
fn a_move_waits_until_the_replica_is_compared() -> Result<()> {
    let backing = Backing::EmbeddedStore;
    run("zeros-move", Version::V1_6, backing, |cluster, _| {
        let checksum = start_with_damaged_replica(cluster)?;
        upgrade(cluster, ["m1", "m3", "m2"])?;
        cluster.fleetctl("move db m1")?;
        ensure!(shell(cluster, "m1", CHECKSUM)? == checksum);
        Ok(())
    })
}
