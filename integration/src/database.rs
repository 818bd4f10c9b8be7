//! The PostgreSQL of the examples `shop` and `postgres-ha`, and a client that knows which commits were acknowledged.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::{Cluster, shell, wait_for};

const CLIENT: &str = include_str!("database.py");

const PYTHON: &str = "/usr/bin/python3";

const COMMITS: &str = "CREATE TABLE IF NOT EXISTS commits (number bigint PRIMARY KEY)";

const PATRONI_VARIABLES: &str =
    "superuser=lab\nreplication=copy\napi=rest\nstore=0123456789abcdef0123456789abcdef\n";

const TIMEOUT: Duration = Duration::from_secs(180);

/// `db.service` on a cluster.
pub struct Database<'a> {
    /// The cluster.
    pub cluster: &'a Cluster,
    user: &'static str,
    port: &'static str,
}

/// A client that commits a number every 10 ms, until it is dropped.
struct Writer {
    client: Child,
    log: PathBuf,
}

/// A commit that the database has acknowledged.
struct Commit {
    number: u64,
    time: Duration,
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
                .map(|age| list.matches(age).count())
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
            &format!("[Service]\nEnvironment=OTHER_CLIENTS=samenet\n[X-Fleet]\nVolumeBackup=\n{options}\n"),
        )?;
        cluster.fleetctl("apply --var password=lab db")?;
        Database::open(cluster, "shop", "15432")
    }

    /// Deploys the database with Patroni on all machines.
    ///
    /// # Errors
    /// The deployment fails.
    pub fn deploy_with_patroni(cluster: &'a Cluster) -> Result<Self> {
        Database::apply_patroni(cluster, "")?;
        Database::open(cluster, "postgres", "5432")
    }

    /// Applies the example with Patroni, with further options of `fleetctl apply`.
    ///
    /// # Errors
    /// The command fails.
    pub fn apply_patroni(cluster: &Cluster, options: &str) -> Result<()> {
        cluster
            .fleetctl_machine()?
            .copy_example("examples/postgres-ha")?;
        cluster.write_unit("secrets.env", PATRONI_VARIABLES)?;
        cluster
            .fleetctl(&format!(
                "apply {options} --var-file secrets.env examples/postgres-ha"
            ))
            .map(drop)
    }

    fn open(cluster: &'a Cluster, user: &'static str, port: &'static str) -> Result<Self> {
        let database = Database {
            cluster,
            user,
            port,
        };
        database.query(COMMITS).map(|_| database)
    }

    /// Waits until the machine of `db.service` has the primary, with two synchronous standbys.
    ///
    /// # Errors
    /// That takes too long.
    pub fn wait_for_standbys(&self) -> Result<()> {
        wait_for("two synchronous standbys", TIMEOUT, || {
            let count =
                self.query("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'")?;
            let members = self.cluster.fleetctl("resolve pg")?;
            ensure!(
                count == "2" && members.contains("3 of 3 ready"),
                "{count}; {members}"
            );
            Ok(())
        })
    }

    /// The variables with which a client logs in.
    pub(crate) fn login(&self) -> [(&str, &str); 4] {
        [
            ("PGUSER", self.user),
            ("PGPORT", self.port),
            ("PGPASSWORD", "lab"),
            ("PGDATABASE", "postgres"),
        ]
    }

    /// A client outside the machines, for the machine that has `db.service` now.
    fn client_of_holder(&self, program: &str) -> Result<Command> {
        let holder = self
            .cluster
            .machine(&self.cluster.wait_active("db.service")?)?;
        let mut client = self.cluster.lab.command(program);
        client.envs(self.login()).env("PGCONNECT_TIMEOUT", "5");
        client.env("PGHOST", holder.address().to_string());
        Ok(client)
    }

    /// Runs a program of PostgreSQL as a client.
    ///
    /// # Errors
    /// It fails.
    pub fn run(&self, line: &str) -> Result<String> {
        let path = "PATH=$(echo /usr/lib/postgresql/*/bin | tr ' ' :):$PATH";
        shell::read(
            self.client_of_holder("sh")?
                .args(["-ec", &format!("{path}; {line}")]),
        )
    }

    /// Runs a statement, and returns its rows.
    ///
    /// # Errors
    /// It fails.
    pub fn query(&self, statement: &str) -> Result<String> {
        self.run(&format!("psql -XqAtc \"{statement}\""))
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

    /// Starts pgbench's load, until the database stops.
    ///
    /// # Errors
    /// pgbench cannot be started.
    pub fn start_load(&self) -> Result<Child> {
        let mut pgbench = self.client_of_holder("pgbench")?;
        let quiet = Stdio::null;
        Ok(pgbench
            .args(["-n", "-c2", "-R100", "-T600"])
            .stdout(quiet())
            .stderr(quiet())
            .spawn()?)
    }

    /// Commits numbers before, during and after a disturbance, from a machine without the database.
    ///
    /// # Errors
    /// The disturbance fails, or the database does not answer afterwards.
    pub fn write_during(&self, disturb: impl FnOnce() -> Result<()>) -> Result<Outcome> {
        let holder = self.cluster.wait_active("db.service")?;
        let mut machines = self.cluster.lab.machines().iter();
        let other = machines.find(|it| it.is_running() && it.name() != holder);
        let python = other.context("no other machine runs")?.command([PYTHON])?;
        self.write_with(python, disturb)
    }

    /// The same from outside of the cluster, for disturbances that reboot all machines. Nothing ends the
    /// connection of this client after a failover.
    ///
    /// # Errors
    /// As for [`write_during`](Self::write_during).
    pub fn write_from_outside_during(
        &self,
        disturb: impl FnOnce() -> Result<()>,
    ) -> Result<Outcome> {
        self.write_with(self.cluster.lab.command(PYTHON), disturb)
    }

    fn write_with(
        &self,
        mut python: Command,
        disturb: impl FnOnce() -> Result<()>,
    ) -> Result<Outcome> {
        self.query("TRUNCATE commits")?;
        let log = self.cluster.lab.folder().join("commits");
        python.envs(self.login()).args(["-c", CLIENT]);
        python.stdin(Stdio::piped()).stdout(File::create(&log)?);
        python.args(
            self.cluster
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
                .filter(|commit| !stored.contains(&commit.number))
                .map(|commit| commit.time),
        );
        let pauses = commits
            .windows(2)
            .map(|pair| pair[1].time.saturating_sub(pair[0].time));
        Ok(Outcome {
            pause: pauses.max().unwrap_or_default(),
            lost_commits: lost.len(),
            lost_time: lost
                .last()
                .zip(lost.first())
                .map_or(Duration::ZERO, |(last, first)| last.saturating_sub(*first)),
        })
    }
}

impl Writer {
    fn commits(&self) -> Vec<Commit> {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines = text
            .split_inclusive('\n')
            .filter_map(|it| it.strip_suffix('\n')?.split_once(' '));
        let parse = |(number, time): (&str, &str)| {
            Some(Commit {
                number: number.parse().ok()?,
                time: Duration::from_secs_f64(time.parse().ok()?),
            })
        };
        lines.filter_map(parse).collect()
    }

    fn wait_for_more(&self, count: usize) -> Result<()> {
        let wanted = self.commits().len() + count;
        wait_for("commits", TIMEOUT, || {
            let committed = self.commits().len();
            if committed < wanted {
                Err(committed)
            } else {
                Ok(())
            }
        })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // this closes its input first
        _ = self.client.wait();
    }
}
