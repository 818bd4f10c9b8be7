//! `undo --with-data` takes a bad migration back, although the client and the holder lose their power.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster};

use super::{FOLLOW, REPLICATE};
use crate::eventually::wait_for_output;
use crate::support::{ensure_failed_with, run_story};

/// Both roles log the schema and the orders that they find. The second migration deletes the orders.
const PROGRAM: &str = r#"
import sqlite3, sys, time
role, version = sys.argv[1:]
def log():
    db = sqlite3.connect("/var/lib/shop/db", timeout=60)
    db.execute("create table if not exists orders as select 1")
    query = "select user_version, (select count(*) from orders) from pragma_user_version"
    with open("/mnt/shared/shop.log", "a") as file:
        file.write("%s %s: schema %d, orders %d\n" % (role, version, *db.execute(query).fetchone()))
    return db
while role == "web":
    log().close()
    time.sleep(0.05)
log().executescript(f"delete from orders where {version} > 1; pragma user_version = {version}")
"#;

fn deploy(cluster: &Cluster, mode: &str, version: u32, options: &str) -> Result<String> {
    let unit = |role: &str, own: &str| {
        let text = format!(
            "[Service]\nExecStart=/usr/bin/python3 /mnt/shared/shop.py {role} {version}\n\
             StateDirectory=shop\n[X-Fleet]\nUpdateSettleSec=1\n{mode}\n{own}\n"
        );
        cluster
            .machine("m1")?
            .write_file(format!("/root/shop/{role}.service"), text)
    };
    unit("migrate", "[Service]\nType=oneshot")?;
    unit(
        "web",
        "VolumeBackup=deployment\n[Unit]\nAfter=migrate.service",
    )?;
    cluster.fleetctl(&format!("apply {options} /root/shop"))
}

fn undo_a_migration(cluster: &Cluster, mode: &str) -> Result<()> {
    let holder = cluster.machine("m2")?;
    let log = holder.shared_storage().join("shop.log");
    std::fs::write(log.with_extension("py"), PROGRAM)?;
    holder.give_own_disk(2)?;
    cluster.wait_for_votes()?;
    cluster.fleetctl("cordon m1 m3")?;
    deploy(cluster, mode, 1, "")?;
    cluster.fleetctl("uncordon m1 m3")?;
    deploy(cluster, mode, 2, "")?;
    if mode == REPLICATE {
        cluster.wait_for_replicas("web")?;
    }

    std::fs::write(&log, "")?;
    let mut undo = holder.command(["fleetctl", "undo", "--set", "shop", "--with-data"])?;
    let mut undo = undo.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(undo.stderr.take().context("no pipe")?).lines();
    ensure!(lines.any(|it| it.is_ok_and(|it| it.starts_with("Restoring the data"))));
    holder.cut_power()?;
    ensure!(!undo.wait()?.success());
    if mode == FOLLOW {
        holder.boot()?;
    }
    wait_for_output(cluster, "events --kind deployment-finished", "deployment 3")?;
    let seen = std::fs::read_to_string(&log)?;
    let seen = BTreeSet::from_iter(seen.lines());
    ensure!(
        seen == ["web 1: schema 1, orders 1", "web 2: schema 2, orders 0"].into(),
        "{seen:?}"
    );

    deploy(cluster, mode, 2, "--no-backup")?;
    ensure!(std::fs::read_to_string(&log)?.contains("migrate 2: schema 1, orders 1"));
    let refused = cluster.try_fleetctl("undo --set shop --with-data")?;
    ensure_failed_with(&refused, "no backup was made before deployment 4")
}

#[test]
fn the_holder_finishes_an_undo_with_data_when_it_returns() -> Result<()> {
    run_story("undo-follow", 3, Backing::EmbeddedStore, |it| {
        undo_a_migration(it, FOLLOW)
    })
}

#[test]
fn the_next_holder_finishes_an_undo_with_data() -> Result<()> {
    run_story("undo-replica", 3, Backing::EmbeddedStore, |it| {
        undo_a_migration(it, REPLICATE)
    })
}
