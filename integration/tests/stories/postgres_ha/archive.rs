//! Restores to a point in time, after failures.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Database, wait_for};

use super::faults::wipe;
use super::{deploy, keeps_orders, standbys};
use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::run_story;

const DIGEST: &str = "SELECT count(*), md5(string_agg(id, ',' ORDER BY id)) FROM orders";

/// A whole second, and the orders that were committed before it.
pub(super) struct Moment {
    time: String,
    orders: String,
}

impl Moment {
    /// Holds the clients back until a second has begun, so that no commit is in doubt.
    pub(super) fn mark(database: &Database<'_>) -> Result<Moment> {
        let time = "to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD_HH24MISS')";
        let rows = database.query(&format!(
            "LOCK orders; SELECT {time} FROM pg_sleep(1); {DIGEST}"
        ))?;
        let (time, orders) = rows.split_once('\n').unwrap_or_default();
        Ok(Moment {
            time: time.replace('_', "T") + "Z",
            orders: orders.to_owned(),
        })
    }

    /// Starts a copy, checks it, and returns its unit.
    pub(super) fn restore(&self, cluster: &Cluster) -> Result<String> {
        let unit = format!("pg-at@{}", self.time);
        wait_for_text(&["passed"], || {
            cluster.fleetctl("exec pg-archive archive list")
        })?;
        cluster.fleetctl(&format!("start {unit}"))?;
        let orders = cluster.fleetctl(&format!("exec {unit} psql -XAtc \"{DIGEST}\""))?;
        ensure!(
            orders.trim() == self.orders,
            "{unit} has {orders}, not {}",
            self.orders
        );
        Ok(unit)
    }
}

/// Makes a restored copy the production database, and finds the former one beside it.
pub(super) fn return_to(database: &Database<'_>, moment: &Moment) -> Result<()> {
    let cluster = database.cluster;
    let unit = moment.restore(cluster)?;
    cluster.fleetctl("destroy client")?;
    crate::eventually::wait_until_destroyed(cluster, "client.service")?;
    let said = cluster.fleetctl(&format!("exec {unit} promote"))?;
    ensure!(database.query(DIGEST)? == moment.orders);
    let former = said.split_whitespace().last().unwrap_or_default();
    let count = |name| {
        anyhow::Ok(
            database
                .run(&format!("psql -XAtc 'SELECT count(*) FROM orders' {name}"))?
                .parse::<u64>()?,
        )
    };
    ensure!(count(former)? > count("postgres")?, "{said}");
    Ok(())
}

fn the_standbys_archive_what_a_new_primary_never_had() -> Result<()> {
    run_story("patroni-gap-s", 3, Backing::EmbeddedStore, |cluster| {
        let database = &deploy(cluster)?;
        cluster.fleetctl("stop pg-archive")?;
        keeps_orders(database, "a fresh copy becomes the primary", |primary| {
            let [fresh, _] = standbys(cluster, primary)?;
            database.query("SELECT pg_switch_wal()")?;
            wipe(database, fresh)?;
            super::wait_until_complete(database)?;
            cluster
                .fleetctl(&format!("move db {}", fresh.name()))
                .map(drop)
        })?;
        cluster.fleetctl("start pg-archive")?;
        let moment = Moment::mark(database)?;
        // each member tries again within a minute
        let unsent = "find /var/lib/pg/data/pg_wal/archive_status -name *.ready";
        for machine in cluster.lab.machines() {
            wait_for("the log to be sent", TIMEOUT, || {
                ensure!(machine.read(unsent.split(' '))?.is_empty());
                Ok(())
            })?;
        }
        moment.restore(cluster).map(drop)
    })
}

mod long {
    crate::support::tests! {
        the_standbys_archive_what_a_new_primary_never_had,
    }
}
