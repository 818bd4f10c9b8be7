//! Restores to a point in time, after failures.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Database, Machine, wait_for};

use super::{deploy, keeps_orders, standbys, wait_for_order};
use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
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
    fn restore(&self, cluster: &Cluster) -> Result<String> {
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

fn random(end: usize) -> usize {
    usize::from(RandomState::new().hash_one(()).to_le_bytes()[0]) % end
}

/// Takes a machine away, and brings it back.
type Fault = fn(&Database<'_>, &Machine) -> Result<()>;

const FAULTS: [(&str, Fault); 4] = [
    ("power cut", |database, victim| {
        without_power(database, victim, || Ok(()))
    }),
    ("cut link", |database, victim| {
        victim.cut()?;
        wait_for_order(database.cluster)?;
        victim.heal()
    }),
    ("wiped data", wipe),
    (
        "wiped data while the archive is away",
        |database, victim| {
            database.cluster.fleetctl("stop pg-archive")?;
            database.query("SELECT pg_switch_wal()")?;
            wipe(database, victim)?;
            wait_for("the archive", TIMEOUT, || {
                database.cluster.fleetctl("start --no-block pg-archive")
            })
            .map(drop)
        },
    ),
];

fn without_power(
    database: &Database<'_>,
    victim: &Machine,
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<()> {
    victim.kill()?;
    meanwhile()?;
    wait_for_order(database.cluster)?;
    victim.boot()
}

fn wipe(database: &Database<'_>, victim: &Machine) -> Result<()> {
    without_power(database, victim, || {
        Ok(std::fs::remove_dir_all(
            victim.root().join("var/lib/pg/data"),
        )?)
    })
}

fn half_an_hour_of_faults_leaves_each_second_restorable() -> Result<()> {
    run_story("patroni-pitr-s", 3, Backing::EmbeddedStore, |cluster| {
        let (database, mut moments) = (&deploy(cluster)?, Vec::new());
        let end = Instant::now() + Duration::from_secs(30 * 60);
        for (name, fault) in FAULTS.iter().cycle().take_while(|_| Instant::now() < end) {
            keeps_orders(database, name, |primary| {
                let [standby, _] = standbys(cluster, primary)?;
                fault(database, [primary, primary, standby][random(3)])
            })?;
            cluster.wait_for_votes()?;
            moments.push(Moment::mark(database)?);
        }
        for _ in 0..3 {
            let unit = moments
                .swap_remove(random(moments.len()))
                .restore(cluster)?;
            cluster.fleetctl(&format!("destroy {unit}"))?;
        }
        // the first backup and the whole log since then
        return_to(database, &Moment::mark(database)?)?;
        wait_for_output(cluster, "resolve pg-archive", "1 of 1 ready")
    })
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
        half_an_hour_of_faults_leaves_each_second_restorable,
        the_standbys_archive_what_a_new_primary_never_had,
    }
}
