//! Clients with default settings, and the time until they work again after the failover of their
//! servers. `bench failover` prints it, and the stories check that there is such a time.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};

use crate::{Cluster, Database, Machine, wait_for};

/// The machine of the servers before each fault. The clients run on the first machine.
const VICTIM: &str = "m3";

/// The directory of the clients' logs, below the shared storage.
const LOGS: &str = "clients";

/// What a client has received just before a fault may be logged this much later.
const IN_FLIGHT: Duration = Duration::from_secs(1);

const TIMEOUT: Duration = Duration::from_secs(120);

/// The services, and their clients. All but `container` are functions in `clients.py`.
const POSTGRES: (&str, &[&str]) = ("postgres", &["query", "listen", "pool", "container"]);
const REDIS: (&str, &[&str]) = ("redis", &["blocking-read", "worker"]);

const CACHE: &str = "[Service]\nType=notify\nDynamicUser=yes\n\
    ExecStart=/usr/bin/redis-server --dir ${STATE_DIRECTORY} --supervised systemd --protected-mode no\n\
    [X-Fleet]\nMachineOf=db.service\n";
const REPLICATED: &str = "VolumeMode=replicate\nVolumeSize=256M\n[Service]\nStateDirectory=cache\n";
const WITHOUT_DATA: &str = "[Service]\nStateDirectory=\nRuntimeDirectory=%N\n\
    Environment=STATE_DIRECTORY=%t/%N\n";

/// How the servers survive their machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// PostgreSQL and Redis with `VolumeMode=replicate`.
    Volume,
    /// The example `postgres-ha`, without Redis.
    Patroni,
    /// PostgreSQL and Redis as plain units, which start without their data.
    Plain,
}

/// What happens to the machine of the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// See [`Machine::kill`].
    PowerCut,
    /// See [`Machine::cut`].
    CutCable,
    /// See [`Machine::pause`]. The machine's kernel still acknowledges all packets.
    Pause,
}

/// How a service and its clients have come through a fault. All times count from the fault.
#[derive(Debug)]
pub struct Recovery {
    /// The name of the service.
    pub service: &'static str,
    /// When a new connection has first worked.
    pub back: Duration,
    /// When each client has first worked; none if it still hangs.
    pub clients: Vec<(&'static str, Option<Duration>)>,
}

/// The servers and the clients on a cluster of three machines [with Docker](crate::Lab::with_docker).
pub struct Failover<'a> {
    database: Database<'a>,
    way: Way,
}

impl<'a> Failover<'a> {
    /// Starts the servers and the clients.
    ///
    /// # Errors
    /// One of them does not start.
    pub fn deploy(cluster: &'a Cluster, way: Way) -> Result<Self> {
        let (database, cache) = match way {
            Way::Volume => (Database::deploy(cluster, "")?, Some(REPLICATED)),
            Way::Patroni => (Database::deploy_with_patroni(cluster)?, None),
            Way::Plain => {
                let options = format!("VolumeMode=\nVolumeSize=\n{WITHOUT_DATA}");
                (Database::deploy(cluster, &options)?, Some(WITHOUT_DATA))
            }
        };
        if let Some(options) = cache {
            cluster.start("cache.service", &format!("{CACHE}{options}"))?;
        }
        let failover = Failover { database, way };
        failover.start_clients().map(|()| failover)
    }

    fn services(&self) -> &'static [(&'static str, &'static [&'static str])] {
        match self.way {
            Way::Patroni => &[POSTGRES],
            Way::Volume | Way::Plain => &[POSTGRES, REDIS],
        }
    }

    fn start_clients(&self) -> Result<()> {
        let cluster = self.database.cluster;
        let machine = cluster.fleetctl_machine()?;
        fs::create_dir(machine.shared_storage().join(LOGS))?;
        cluster.write_unit("clients/clients.py", include_str!("failover/clients.py"))?;
        let login = self
            .database
            .login()
            .map(|(name, value)| format!("{name}={value}"));
        let common = format!(
            "[Service]\nEnvironment=LOGS=/mnt/shared/{LOGS} PGHOST=db.fleet.internal {}\n\
             [X-Fleet]\nMachineID={}\nUpdateSettleSec=0\n",
            login.join(" "),
            machine.id()
        );
        let clients = self.services().iter().flat_map(|(_, clients)| *clients);
        for name in clients.chain(&["producer"]) {
            let own = match *name {
                "container" => include_str!("failover/container.service"),
                _ => include_str!("failover/client.service"),
            };
            cluster.write_unit(
                &format!("clients/{name}.service"),
                &format!("{own}{common}"),
            )?;
        }
        cluster.fleetctl("apply clients").map(drop)
    }

    /// Plays a fault, and repairs the machine. The clients get `patience` after their service is back.
    ///
    /// # Errors
    /// A service does not come back, or the cluster does not recover from the previous fault.
    pub fn measure(&self, fault: Fault, patience: Duration) -> Result<Vec<Recovery>> {
        let victim = self.prepare()?;
        let began = now()?;
        match fault {
            Fault::PowerCut => victim.kill()?,
            Fault::CutCable => victim.cut()?,
            Fault::Pause => victim.pause()?,
        }
        let after = now()? + IN_FLIGHT;
        let recoveries = self.services().iter().map(|&(service, clients)| {
            let back = wait_for(service, TIMEOUT, || self.first_success(service, after))?;
            let clients = clients.iter().map(|&client| {
                let left = (back + patience).saturating_sub(now().unwrap_or_default());
                let works = wait_for(client, left, || self.first_success(client, after));
                (client, works.ok().map(|time| time.saturating_sub(began)))
            });
            Ok(Recovery {
                service,
                back: back.saturating_sub(began),
                clients: clients.collect(),
            })
        });
        let recoveries = recoveries.collect();
        match fault {
            Fault::PowerCut => victim.boot()?,
            Fault::CutCable => victim.heal()?,
            Fault::Pause => victim.resume()?,
        }
        recoveries
    }

    /// Moves the servers to their machine, and waits until all clients work.
    fn prepare(&self) -> Result<&'a Machine> {
        let cluster = self.database.cluster;
        cluster.wait_for_members(3)?;
        cluster.wait_for_votes()?;
        self.wait_until_redundant()?;
        if cluster.wait_active("db.service")? != VICTIM {
            cluster.fleetctl(&format!("move db {VICTIM}"))?;
            self.wait_until_redundant()?;
        }
        // a client that still hangs from the previous fault would hide the next one
        let clients = Vec::from_iter(self.services().iter().flat_map(|(_, it)| *it).copied());
        let restart = ["systemctl", "restart"]
            .into_iter()
            .chain(clients.iter().copied());
        cluster.fleetctl_machine()?.read(restart)?;
        let since = now()?;
        for client in clients {
            wait_for(client, TIMEOUT, || self.first_success(client, since))?;
        }
        ensure!(cluster.wait_active("db.service")? == VICTIM);
        cluster.machine(VICTIM)
    }

    fn wait_until_redundant(&self) -> Result<()> {
        let cluster = self.database.cluster;
        match self.way {
            Way::Volume => ["db", "cache"]
                .iter()
                .try_for_each(|it| cluster.wait_for_replicas(it)),
            Way::Patroni => self.database.wait_for_standbys(),
            Way::Plain => Ok(()),
        }
    }

    /// Returns the first time in a log that is after another one. Times count from the epoch.
    fn first_success(&self, name: &str, after: Duration) -> Result<Duration> {
        let shared = self.database.cluster.fleetctl_machine()?.shared_storage();
        let log = fs::read_to_string(shared.join(LOGS).join(name))?;
        let times = log.lines().filter_map(|line| line.parse().ok());
        let times = times.filter_map(|seconds| Duration::try_from_secs_f64(seconds).ok());
        times
            .filter(|time| *time > after)
            .min()
            .context("no success")
    }
}

fn now() -> Result<Duration> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?)
}
