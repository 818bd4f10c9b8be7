//! Takes one cluster through the phases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent::Directories;
use anyhow::{Context as _, Result, bail, ensure};
use fake_systemd::FakeSystemd;
use fleetd::config::Config;
use fleetd::daemon::{Daemon, Parts, Shutdown};
use model::{Activity, Cluster, DesiredState, Machine, MachineId, Rollout, UnitRecord};
use records::{Channel, Mirror, Precondition, Registry, UnitWrite};
use systemd::{Bus, Tools};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use unitfile::{Hash, UnitFile, UnitName};

use super::host::{Server, Worker};
use super::services::{self, Services};
use super::traffic::Traffic;
use super::{Cost, Phase, StoreKind};
use crate::cluster::create_disks;
use crate::machine::KEY_PREFIX;

const JOIN_TIME: Duration = Duration::from_secs(10);
/// Long enough for every machine to compare its states with the records, which it does about once a minute.
const REST_TIME: Duration = Duration::from_secs(120);
const UNITS_PER_MACHINE: usize = 3;
const SITES: usize = 10;
const INSTANCES_PER_SITE: usize = 3;
const GLOBAL_UNIT: &str = "agent.service";

/// The time limit of requests, and the length of leases in real time. It is long because the
/// machines share a thread, and stall together.
const PATIENCE: Duration = Duration::from_secs(30);

/// How often the end of a phase is checked, and for how long.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const PHASE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The cluster under measurement. The order of the fields matters: the machines are dropped before
/// their store and their disks.
struct Measured {
    kind: StoreKind,
    /// None in a bare cluster.
    services: Option<Arc<Services>>,
    /// The first one leads.
    members: Vec<Member>,
    leader: Worker,
    others: Worker,
    /// The operator's connection, whose costs do not count.
    registry: Registry,
    mirror: Mirror,
    server: Server,
    /// The processor time of leader, other machines and store at the end of the previous phase.
    times: [Duration; 3],
    disks: TempDir,
}

struct Member {
    traffic: Traffic,
    power_off: CancellationToken,
    task: JoinHandle<Result<()>>,
}

/// Returns the cost of each phase.
pub(super) async fn run(
    machines: u32,
    kind: StoreKind,
    parallelism: u32,
    bare: bool,
) -> Result<Vec<Cost>> {
    let mut cluster = Measured::new(kind).await?;
    let mut costs = Vec::new();
    if !bare {
        cluster.services = Some(
            Services::enable(&cluster.registry, &machine_id(0)?)
                .await?
                .into(),
        );
    }
    cluster.join(machines).await?;
    costs.push(cluster.cost(Phase::Join)?);
    if !bare {
        cluster.add_sites().await?;
        costs.push(cluster.cost(Phase::Serve)?);
    }
    cluster.start_units(parallelism).await?;
    costs.push(cluster.cost(Phase::Start)?);
    sleep(REST_TIME).await;
    costs.push(cluster.cost(Phase::Rest)?);
    cluster.roll_out(parallelism).await?;
    costs.push(cluster.cost(Phase::RollOut)?);
    cluster.lose_a_tenth().await?;
    costs.push(cluster.cost(Phase::Lose)?);
    Ok(costs)
}

impl Measured {
    async fn new(kind: StoreKind) -> Result<Measured> {
        let disks = create_disks()?;
        let server = Server::start(kind, disks.path()).await?;
        let operator = Worker::start(StoreKind::Simulated).await?;
        let channel = Channel::Custom(server.connect(&operator));
        let registry = Registry::from_channel(channel, KEY_PREFIX, PATIENCE).await?;
        registry.ping().await?;
        let mut cluster = Measured {
            kind,
            services: None,
            members: Vec::new(),
            leader: Worker::start(kind).await?,
            others: Worker::start(kind).await?,
            mirror: registry.mirror().await,
            registry,
            server,
            times: Default::default(),
            disks,
        };
        cluster.take_times()?;
        Ok(cluster)
    }

    async fn join(&mut self, machines: u32) -> Result<()> {
        self.boot()?;
        self.wait_until(|records| records.leader.is_some()).await?;
        let started = Instant::now();
        for number in 1..machines {
            sleep_until(started + JOIN_TIME * number / machines).await;
            self.boot()?;
        }
        let count = self.members.len();
        self.wait_until(|records| records.scheduled_generations.len() == count)
            .await?;
        self.wait_for_fronts().await
    }

    async fn add_sites(&mut self) -> Result<()> {
        for site in 0..SITES {
            let file = service_file(&format!(
                "[X-Fleet]\nPort=http:{}\nDomain=http://site{site}.example.com\n",
                8000 + site
            ))?;
            let instances = (0..INSTANCES_PER_SITE)
                .map(|number| (format!("site{site}@{number}.service"), &file));
            self.launch(instances).await?;
        }
        self.wait_until(|records| running(records) == SITES * INSTANCES_PER_SITE)
            .await?;
        self.wait_for_fronts().await
    }

    async fn wait_for_fronts(&self) -> Result<()> {
        let deadline = Instant::now() + PATIENCE * 10;
        while self.services.is_some()
            && !services::are_sites_served(&self.registry, self.mirror.cluster()).await?
        {
            ensure!(Instant::now() < deadline, "a front lacks sites");
            sleep(CHECK_INTERVAL * 4).await;
        }
        Ok(())
    }

    async fn start_units(&mut self, parallelism: u32) -> Result<()> {
        let (global, other) = (global_file(1, parallelism)?, service_file("")?);
        let count = self.members.len() * UNITS_PER_MACHINE;
        let others = (0..count).map(|number| (format!("web@{number:06}.service"), &other));
        let copies = running(self.mirror.cluster()) + count + self.members.len();
        self.launch(others.chain([(GLOBAL_UNIT.to_owned(), &global)]))
            .await?;
        self.wait_until(|records| running(records) == copies).await
    }

    async fn launch(&self, units: impl Iterator<Item = (String, &UnitFile)>) -> Result<()> {
        let mut writes = Vec::new();
        for (name, file) in units {
            writes.push(UnitWrite {
                name: UnitName::parse(&name)?,
                record: UnitRecord::new(file.hash(), DesiredState::Launched),
                file: Some(file),
                precondition: Precondition::Absent,
                machine: None,
            });
        }
        self.registry.put_units(&writes).await?;
        Ok(())
    }

    async fn roll_out(&mut self, parallelism: u32) -> Result<()> {
        let (records, file) = (self.mirror.cluster(), global_file(2, parallelism)?);
        let unit = records.units.get(GLOBAL_UNIT).context("no global unit")?;
        let mut rollout = Rollout::new("1".into(), "".into(), 0);
        rollout.add_update(records, unit, (file.hash(), Some(&file)), None);
        let files = BTreeMap::from([(file.hash(), &file)]);
        let registry = &self.registry;
        registry
            .put_rollout(&unit.name, 0, &rollout, &files)
            .await?;
        let has_ended = |records: &Cluster| {
            records
                .rollouts
                .values()
                .any(|rollout| !rollout.is_active())
        };
        self.wait_until(has_ended).await?;
        let records = self.mirror.cluster();
        let mut phases = records.rollouts.values().map(|it| it.phase);
        let mut states = records.unit_states.get(GLOBAL_UNIT).into_iter().flatten();
        ensure!(
            phases.all(|it| it == model::Phase::Succeeded)
                && states.all(|(_, state)| state.hash == file.hash()),
            "the rollout has not reached all machines"
        );
        Ok(())
    }

    async fn lose_a_tenth(&mut self) -> Result<()> {
        let all = self.members.len();
        for member in self.members.iter().skip(9).step_by(10) {
            member.power_off.cancel();
        }
        let left = all - all / 10;
        // each lost machine takes its copy of the global unit with it; its other units move
        let copies = running(self.mirror.cluster()) - all / 10;
        self.wait_until(|records| records.machines.len() == left && running(records) == copies)
            .await
    }

    fn boot(&mut self) -> Result<()> {
        let number = self.members.len();
        let worker = match number {
            0 => &self.leader,
            _ => &self.others,
        };
        let id = machine_id(number)?;
        let machine = Machine {
            address: format!("10.0.{}.{}", number / 250, number % 250 + 1),
            boot_id: id.to_string(),
            ..Machine::new(id.clone())
        };
        let config = Config {
            agent_ttl: (self.kind != StoreKind::Simulated).then_some(PATIENCE),
            ..Config::default()
        };
        let (traffic, power_off) = (Traffic::default(), CancellationToken::new());
        let channel = traffic.channel(self.server.connect(worker));
        let (disk, is_off) = (self.disks.path().join(id.as_str()), power_off.clone());
        let services = self.services.clone();
        let task = worker.runtime.spawn(async move {
            let registry = Registry::from_channel(channel, KEY_PREFIX, PATIENCE).await?;
            if let Some(services) = &services {
                services.admit(&registry, &machine).await?;
            }
            let directories = Directories::in_directory(&disk);
            let parts = Parts {
                config,
                machine,
                registry: registry.clone(),
                systemd: Arc::new(FakeSystemd::boot(&directories.units)),
                tools: Tools::new(Bus::System),
                directories,
                content_dir: Some(disk.join("contents")),
                has_real_machine: false,
                listeners: Vec::new(),
                cluster: None,
            };
            let daemon = Daemon::start(parts).await?;
            if services.is_some() {
                daemon.joined().await;
                let membership = daemon.membership().context("the machine was lost")?;
                let run = Box::pin(services::run(&registry, &membership, number == 0));
                is_off.run_until_cancelled(run).await.transpose()?;
            }
            is_off.cancelled().await;
            daemon.stop(Shutdown::KeepUnits).await;
            Ok(())
        });
        self.members.push(Member {
            traffic,
            power_off,
            task,
        });
        Ok(())
    }

    async fn wait_until(&mut self, condition: impl Fn(&Cluster) -> bool) -> Result<()> {
        let deadline = Instant::now() + PHASE_TIMEOUT;
        while !condition(self.mirror.cluster()) {
            ensure!(Instant::now() < deadline, "a phase does not end");
            let has_failed =
                |it: &&mut Member| it.task.is_finished() && !it.power_off.is_cancelled();
            if let Some(member) = self.members.iter_mut().find(has_failed) {
                (&mut member.task).await??;
                bail!("a machine has stopped");
            }
            let next_check = Instant::now() + CHECK_INTERVAL;
            while timeout_at(next_check, self.mirror.changed()).await.is_ok()
                && Instant::now() < next_check
            {}
        }
        Ok(())
    }

    /// Returns what was used since the previous phase.
    fn cost(&mut self, phase: Phase) -> Result<Cost> {
        let [leader, others, store] = self.take_times()?;
        let mut bytes = Vec::from_iter(self.members.iter().map(|it| it.traffic.take()));
        let all = bytes.iter().sum();
        let (leader_bytes, of_others) = bytes.split_first_mut().context("no machine")?;
        of_others.sort_unstable();
        let is_shared = self.kind == StoreKind::Simulated;
        Ok(Cost {
            phase,
            bytes: all,
            leader_bytes: *leader_bytes,
            member_bytes: of_others.get(of_others.len() / 2).copied().unwrap_or(0),
            time: if is_shared {
                others
            } else {
                leader + others + store
            },
            leader_and_store_time: (!is_shared).then_some((leader, store)),
        })
    }

    fn take_times(&mut self) -> Result<[Duration; 3]> {
        let mut used = [
            self.leader.processor_time()?,
            self.others.processor_time()?,
            self.server.processor_time()?.unwrap_or_default(),
        ];
        let before = std::mem::replace(&mut self.times, used);
        for (time, before) in used.iter_mut().zip(before) {
            *time = time.saturating_sub(before);
        }
        Ok(used)
    }
}

fn machine_id(number: usize) -> Result<MachineId> {
    Ok(MachineId::parse(
        &Hash::of(&number.to_string()).to_string()[..32],
    )?)
}

/// Counts the running copies of all units.
fn running(records: &Cluster) -> usize {
    let states = records
        .unit_states
        .values()
        .flat_map(model::MachineStates::values);
    states
        .filter(|it| it.activity() == Activity::Running)
        .count()
}

fn global_file(version: u32, parallelism: u32) -> Result<UnitFile> {
    service_file(&format!(
        "Nice={version}\n[X-Fleet]\nGlobal=yes\nUpdateParallelism={parallelism}\nUpdateSettleSec=1\n"
    ))
}

fn service_file(options: &str) -> Result<UnitFile> {
    let text = format!("[Service]\nExecStart=/bin/sleep infinity\n{options}");
    Ok(UnitFile::parse(text.as_bytes())?)
}
