//! Power cuts that drop unwritten data, under four programs that `MachineOf=` keeps together.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Database};

use super::super::{LEDGER, REPLICATE, ledger_unit};
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{run_story, wait_until_moved};

/// Stores uploads with a checksum in their names, as safely as a careful program does.
const UPLOADS: &str = "[Service]\nStateDirectory=uploads\nWorkingDirectory=/var/lib/uploads\n\
    ExecStart=/bin/sh -ec 'while :; do head -c 2000 /dev/urandom >.new; sync .new; \
    mv .new $$(md5sum <.new | cut -c-32); sleep 0.2; done'\n[X-Fleet]\n";

const MARIADB: &str = "[Service]\nStateDirectory=maria\nRuntimeDirectory=maria\n\
    Environment=MYSQL_UNIX_PORT=/run/maria/socket\nExecStart=/bin/sh /mnt/shared/maria.sh\n[X-Fleet]\n";

/// The units beside PostgreSQL, each with a command that checks its data, and what that must print.
const CHECKS: [(&str, &str, &str); 3] = [
    (
        "orders",
        "python3 -c \"import sqlite3; \
         print(*sqlite3.connect('/var/lib/orders/db').execute('pragma integrity_check'))\"",
        "('ok',)\n",
    ),
    (
        "uploads",
        "sh -c 'ls | sed \"s/.*/&  &/\" | md5sum -c --quiet && echo intact'",
        "intact\n",
    ),
    (
        "maria",
        "mariadb --no-defaults -N bank -e 'CHECK TABLE entries, total EXTENDED; \
         SELECT SUM(amount) = (SELECT amount FROM total) FROM entries'",
        "bank.entries\tcheck\tstatus\tOK\nbank.total\tcheck\tstatus\tOK\n1\n",
    ),
];

fn start_beside_database(cluster: &Cluster) -> Result<()> {
    let shared = cluster.machine("m1")?.shared_storage();
    std::fs::write(shared.join("ledger.py"), LEDGER)?;
    std::fs::write(shared.join("maria.sh"), include_str!("../maria.sh"))?;
    let options = format!("{REPLICATE}\nMachineOf=db.service\n");
    cluster.start("uploads.service", &format!("{UPLOADS}{options}"))?;
    cluster.start("maria.service", &format!("{MARIADB}{options}"))?;
    cluster
        .start("orders.service", &ledger_unit(&options))
        .map(drop)
}

fn ensure_intact(database: &Database<'_>) -> Result<()> {
    database.ensure_intact()?;
    for (unit, check, intact) in CHECKS {
        // MariaDB answers only after its recovery
        let check = || database.cluster.fleetctl(&format!("exec {unit} {check}"));
        let found = wait_for_text(&[intact], check)
            .with_context(|| database.cluster.journals(&format!("{unit}.service")))?;
        ensure!(found == intact, "{unit}: {found}");
    }
    Ok(())
}

/// `POWER_CUTS=100` makes more than five.
#[test]
fn databases_are_intact_after_power_cuts() -> Result<()> {
    run_story("volume-power", 3, Backing::EmbeddedStore, |cluster| {
        for machine in cluster.lab.machines() {
            machine.give_own_disk(4)?;
            cluster.wait_for_votes()?;
        }
        let database = Database::deploy(cluster, "")?;
        database.run("pgbench -qi")?;
        start_beside_database(cluster)?;
        ensure_intact(&database)?;
        for _ in 0..std::env::var("POWER_CUTS").map_or(Ok(5), |it| it.parse::<u32>())? {
            let holder = cluster.machine(&cluster.wait_active("db.service")?)?;
            for unit in ["db", "maria", "orders", "uploads"] {
                cluster.wait_for_replicas(unit)?;
            }
            let mut load = database.start_load()?;
            let outcome = database.write_during(|| holder.cut_power());
            load.kill().and_then(|()| load.wait())?;
            println!("{:?}", outcome?);
            for (unit, ..) in CHECKS {
                wait_until_moved(cluster, &format!("{unit}.service"), holder.name())?;
            }
            ensure_intact(&database)?;

            holder.boot()?;
            cluster.wait_for_votes()?;
            for volume in ["shop-db", "maria", "orders", "uploads"] {
                let remove = format!("volume remove --yes --old /var/lib/{volume}");
                wait_for_output(cluster, &remove, "removed")?;
            }
        }
        Ok(())
    })
}
