//! The PostgreSQL of the example `shop`, and a client that knows which commits were acknowledged.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::{Cluster, wait_for};

const CLIENT: &str = include_str!("database.py");

const LOGIN: [(&str, &str); 4] = [
    ("PGPORT", "15432"),
    ("PGDATABASE", "postgres"),
    ("PGUSER", "shop"),
    ("PGPASSWORD", "lab"),
];

const TIMEOUT: Duration = Duration::from_secs(180);

/// `db.service` on a cluster.
pub struct Database<'a>(&'a Cluster);

/// A client that commits a number every 10 ms, until it is dropped.
struct Writer {
    client: Child,
    log: PathBuf,
}

/// What a client has seen.
#[derive(Debug)]
pub struct Outcome {
    /// The longest time between two commits.
    pub pause: Duration,
    /// The acknowledged commits that the database lacks.
    pub lost_commits: usize,
    /// The time from the first of these to the last.
    pub lost_time: Duration,
}

impl Cluster {
    /// Waits until the volume of a unit has two replicas that are at most two seconds old.
    ///
    /// # Errors
    /// That takes too long.
    pub fn wait_for_replicas(&self, unit: &str) -> Result<()> {
        wait_for("two recent replicas", TIMEOUT, || {
            let list = self.fleetctl(&format!("volume list {unit}"))?;
            let recent: usize = ["(0s)", "(1s)", "(2s)"]
                .iter()
                .map(|it| list.matches(it).count())
                .sum();
            ensure!(recent == 2, "{list}");
            Ok(())
        })
    }
}

impl<'a> Database<'a> {
    /// Deploys the database, or updates it. `options` are added to its `[X-Fleet]`.
    ///
    /// # Errors
    /// The deployment fails.
    pub fn deploy(cluster: &'a Cluster, options: &str) -> Result<Self> {
        cluster.fleetctl_machine()?.copy_example("shop")?;
        let select =
            "cd /root/units; mkdir -p db; cp -r shop/db.service shop/bin shop/credentials db";
        cluster.fleetctl_machine()?.read(["sh", "-ec", select])?;
        cluster.write_unit(
            "db/db.service.d/lab.conf",
            &format!("[X-Fleet]\nVolumeBackup=\n{options}\n"),
        )?;
        cluster.fleetctl("apply --var password=lab db")?;
        let database = Database(cluster);
        database.query("CREATE TABLE IF NOT EXISTS commits (number bigint PRIMARY KEY)")?;
        Ok(database)
    }

    /// Runs a program of PostgreSQL beside the database.
    ///
    /// # Errors
    /// It fails.
    pub fn run(&self, line: &str) -> Result<String> {
        let path = "PATH=$(echo /usr/lib/postgresql/*/bin | tr ' ' :):$PATH";
        self.0.fleetctl(&format!(
            "exec db sh -ec {}",
            quoted(&format!("{path}; PGHOST=localhost {line}"))
        ))
    }

    /// Runs a statement, and returns its rows.
    ///
    /// # Errors
    /// It fails.
    pub fn query(&self, statement: &str) -> Result<String> {
        self.run(&format!("psql -qAtc \"{statement}\""))
    }

    /// Checks all tables and indexes, and that the sums of pgbench's tables agree.
    ///
    /// # Errors
    /// The database is damaged, or has none of pgbench's tables.
    pub fn ensure_intact(&self) -> Result<()> {
        self.run("pg_amcheck --install-missing --heapallindexed")?;
        let sums = self.query(
            "SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(bbalance) FROM pgbench_branches)",
        )?;
        ensure!(sums.trim() == "t", "the balances differ");
        Ok(())
    }

    /// Starts pgbench's load for a machine's database, until that ends.
    ///
    /// # Errors
    /// pgbench cannot be started.
    pub fn start_load(&self, machine: &str) -> Result<Child> {
        let mut pgbench = self.0.lab.command("pgbench");
        pgbench
            .envs(LOGIN)
            .env("PGHOST", self.0.machine(machine)?.address().to_string());
        let quiet = std::process::Stdio::null;
        Ok(pgbench
            .args(["-n", "-c2", "-R100", "-T600"])
            .stdout(quiet())
            .stderr(quiet())
            .spawn()?)
    }

    /// Commits numbers before, during and after a disturbance.
    ///
    /// # Errors
    /// The disturbance fails, or the database does not answer afterwards.
    pub fn write_during(&self, disturb: impl FnOnce() -> Result<()>) -> Result<Outcome> {
        self.query("TRUNCATE commits")?;
        let log = self.0.lab.folder().join("commits");
        let mut python = self.0.lab.command("/usr/bin/python3");
        python
            .envs(LOGIN)
            .args(["-c", CLIENT])
            .stdout(File::create(&log)?);
        python.args(
            self.0
                .lab
                .machines()
                .iter()
                .map(|it| it.address().to_string()),
        );
        let writer = Writer {
            client: python.spawn().context("starting python3")?,
            log,
        };
        writer.wait_for_more(300)?;
        disturb()?;
        writer.wait_for_more(20)?;
        let commits = writer.commits();
        drop(writer);
        let rows = wait_for("the rows", TIMEOUT, || {
            self.query("SELECT number FROM commits")
        })?;
        let stored = BTreeSet::from_iter(rows.lines().filter_map(|it| it.parse::<u64>().ok()));
        let lost = Vec::from_iter(
            commits
                .iter()
                .filter(|it| !stored.contains(&it.0))
                .map(|it| it.1),
        );
        let pauses = commits
            .windows(2)
            .map(|pair| pair[1].1.saturating_sub(pair[0].1));
        Ok(Outcome {
            pause: pauses.max().unwrap_or_default(),
            lost_commits: lost.len(),
            lost_time: lost
                .last()
                .zip(lost.first())
                .map_or(Duration::ZERO, |(a, b)| a.saturating_sub(*b)),
        })
    }
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

impl Writer {
    fn commits(&self) -> Vec<(u64, Duration)> {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines = text
            .split_inclusive('\n')
            .filter_map(|it| it.strip_suffix('\n')?.split_once(' '));
        let parse = |(number, time): (&str, &str)| {
            Some((
                number.parse().ok()?,
                Duration::from_secs_f64(time.parse().ok()?),
            ))
        };
        lines.filter_map(parse).collect()
    }

    fn wait_for_more(&self, count: usize) -> Result<()> {
        let wanted = self.commits().len() + count;
        wait_for("commits", TIMEOUT, || {
            Some(self.commits().len())
                .filter(|it| *it < wanted)
                .map_or(Ok(()), Err)
        })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // it may have ended
        _ = self.client.kill();
        _ = self.client.wait();
    }
}
