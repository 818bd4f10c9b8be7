//! Half an hour of faults, during large writes, with one slower link.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::{Backing, Database, Machine, wait_for};

use super::archive::{Moment, return_to};
use super::{DB, deploy, keeps_orders, standbys, wait_for_order};
use crate::eventually::{TIMEOUT, wait_for_output, wait_for_text};
use crate::support::{run_story, wait_until_moved};

/// The longest time for which a single failure may stop commits, in seconds.
const LONGEST_PAUSE: f64 = 30.0;

/// About 50 MB of WAL, in one transaction. A fault may interrupt it.
const LARGE_WRITE: &str = "DROP TABLE IF EXISTS bulk; \
    CREATE TABLE bulk AS SELECT repeat('x', 1000) FROM generate_series(1, 50000)";

/// Takes a machine or its server away, and brings it back.
type Fault = fn(&Database<'_>, &Machine) -> Result<()>;

const FAULTS: [(&str, Fault); 7] = [
    ("power cut", |database, victim| {
        without_power(database, victim, || Ok(()))
    }),
    ("cut link", |database, victim| {
        victim.cut()?;
        wait_for_order(database.cluster)?;
        victim.heal()
    }),
    ("hanging postmaster", hang_postmaster),
    ("hanging member", |_, victim| hang(victim, "all")),
    ("hanging Patroni", |_, victim| hang(victim, "main")),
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

fn random(end: usize) -> usize {
    usize::from(RandomState::new().hash_one(()).to_le_bytes()[0]) % end
}

/// Stops processes of a member, and waits until it has started again without help.
pub(super) fn hang(victim: &Machine, processes: &str) -> Result<()> {
    let before = victim.main_pid("pg")?;
    victim.read(["systemctl", "kill", "-sSTOP", "--kill-who", processes, "pg"])?;
    wait_for("another Patroni", TIMEOUT, || {
        ensure!(victim.main_pid("pg")? != before);
        Ok(())
    })
}

/// The sessions continue, but no new one begins.
pub(super) fn hang_postmaster(database: &Database<'_>, victim: &Machine) -> Result<()> {
    let is_primary = database.cluster.wait_active(DB)? == victim.name();
    let pid = victim.read(["head", "-1", "/var/lib/pg/data/postmaster.pid"])?;
    victim.read(["sh", "-c", "kill -STOP $0", &pid])?;
    if is_primary {
        wait_until_moved(database.cluster, DB, victim.name())?;
    }
    wait_for("the postmaster's end", TIMEOUT, || {
        victim.read(["test", "!", "-e", &format!("/proc/{pid}")])
    })
    .map(drop)
}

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

pub(super) fn wipe(database: &Database<'_>, victim: &Machine) -> Result<()> {
    without_power(database, victim, || {
        Ok(std::fs::remove_dir_all(
            victim.root().join("var/lib/pg/data"),
        )?)
    })
}

/// Returns when the write is under way, or has ended.
fn begin_large_write(database: &Database<'_>, primary: &Machine) -> Result<()> {
    let start = database.query("SELECT pg_current_wal_lsn()")?;
    let psql = ["psql", "--host=/run/pg", "--command", LARGE_WRITE];
    primary.read([&["systemd-run", "--collect", "--uid=postgres"][..], &psql].concat())?;
    let is_large = format!("SELECT pg_current_wal_lsn() - '{start}' > 20e6");
    wait_for_text(&["t"], || database.query(&is_large)).map(drop)
}

fn half_an_hour_of_faults_leaves_each_second_restorable() -> Result<()> {
    run_story("patroni-pitr-s", 3, Backing::EmbeddedStore, |cluster| {
        let (database, mut moments) = (&deploy(cluster)?, Vec::new());
        let end = Instant::now() + Duration::from_secs(30 * 60);
        for (name, fault) in FAULTS.iter().cycle().take_while(|_| Instant::now() < end) {
            cluster.machine("m3")?.slow_down(100)?;
            let pause = keeps_orders(database, name, |primary| {
                let [standby, _] = standbys(cluster, primary)?;
                begin_large_write(database, primary)?;
                fault(database, [primary, primary, standby][random(3)])
            })?;
            ensure!(pause <= LONGEST_PAUSE, "{name}: no commit for {pause} s");
            cluster.wait_for_votes()?;
            moments.push(Moment::mark(database)?);
        }
        for _ in 0..3 {
            let unit = moments
                .swap_remove(random(moments.len()))
                .restore(cluster)?;
            cluster.fleetctl(&format!("destroy {unit}"))?;
        }
        // the first backup and all WAL since then
        return_to(database, &Moment::mark(database)?)?;
        cluster.fleetctl("exec pg-archive archive backup")?;
        wait_for_output(cluster, "resolve pg-archive", "1 of 1 ready")
    })
}

mod long {
    /// A busy host makes each failover several seconds longer.
    mod alone {
        #[test]
        fn half_an_hour_of_faults_leaves_each_second_restorable() -> anyhow::Result<()> {
            super::super::half_an_hour_of_faults_leaves_each_second_restorable()
        }
    }
}
