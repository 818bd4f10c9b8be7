//! Each command that replaces data names it first, leaves it protected, and can be reversed.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use super::REPLICATE;
use crate::support::{ensure_failed_with, run_story};

/// Runs fleetctl, and returns all that it prints.
fn run(cluster: &Cluster, arguments: &str) -> Result<String> {
    cluster.machine("m1")?.read([
        "sh",
        "-ec",
        &format!("cd /root; exec 2>&1; fleetctl {arguments}"),
    ])
}

fn release(cluster: &Cluster, migration: &str) -> Result<String> {
    let unit = format!(
        "[Service]\nExecStartPre={migration}\nExecStart=/bin/sleep infinity\nStateDirectory=db\n\
         [X-Fleet]\n{REPLICATE}\nVolumeBackup=deployment\nUpdateSettleSec=1\n"
    );
    cluster
        .machine("m1")?
        .write_file("/root/shop/db.service", unit)?;
    run(cluster, "apply shop")
}

/// Runs a command that replaces the data, and checks the files that it leaves.
fn replace(cluster: &Cluster, arguments: &str, expected: &str) -> Result<()> {
    let said = run(cluster, arguments)?;
    ensure!(
        said.contains(" ago)") || said.contains(" old;"),
        "{arguments} names no age: {said}"
    );
    let volumes = cluster.fleetctl("volume list -o json")?;
    ensure!(volumes.contains(r#""failover""#), "{arguments}: {volumes}");
    let files = cluster.fleetctl("exec db ls -m /var/lib/db")?;
    ensure!(files.trim() == expected, "{arguments} leaves {files}");
    Ok(())
}

#[test]
fn an_undo_and_a_restore_take_the_right_data_and_are_reversed() -> Result<()> {
    run_story("going-back", 3, Backing::EmbeddedStore, |cluster| {
        release(cluster, "/bin/true")?;
        ensure!(release(cluster, "/bin/false").is_err());
        cluster.fleetctl("exec db touch /var/lib/db/orders")?;
        release(cluster, "/bin/touch /var/lib/db/schema")?;
        cluster.fleetctl("exec db touch /var/lib/db/later")?;
        cluster.wait_for_replicas("db")?;

        replace(cluster, "undo --set shop --with-data", "orders")?;
        let holder = cluster.wait_active("db.service")?;
        cluster.fleetctl(if holder == "m1" {
            "move db m2"
        } else {
            "move db m1"
        })?;
        let refused = cluster.try_fleetctl("undo --set shop --to 3 --with-data --dry-run")?;
        ensure_failed_with(&refused, "fleetctl move db.service")?;
        cluster.fleetctl(&format!("move db {holder}"))?;
        replace(
            cluster,
            "undo --set shop --to 3 --with-data",
            "later, orders, schema",
        )?;
        // this saves the migrated data first
        run(cluster, "undo --set shop")?;
        replace(cluster, "volume restore --yes db", "orders")?;
        replace(cluster, "volume adopt --previous --dry-run db", "orders")?;
        replace(
            cluster,
            "volume adopt --previous --yes db",
            "later, orders, schema",
        )
    })
}
