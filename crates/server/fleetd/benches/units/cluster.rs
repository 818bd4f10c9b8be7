//! The cluster: the real store, engine and agents, each role on its own thread.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::{Agent, Directories};
use fake_systemd::FakeSystemd;
use model::{DesiredState, Machine, MachineId, UnitRecord};
use records::{Membership, Precondition, Registry, UnitWrite};
use store::Store;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use unitfile::{UnitFile, UnitName};

use crate::role::Role;
use crate::threads::start_thread;

/// Time to live of the machines' leases.
const TTL: Duration = Duration::from_secs(30);
/// Number of machines that share a connection to the store.
const MACHINES_PER_CONNECTION: usize = 25;
/// Number of units that are submitted number a time.
const UNITS_PER_BATCH: usize = 1000;
/// Number of machines that join number a time.
const CONCURRENT_JOINS: usize = 50;

/// The store and the threads of the roles.
pub(crate) struct Cluster {
    store: Store,
    engine: Handle,
    agents: Handle,
    registries: std::sync::Mutex<Vec<Registry>>,
}

impl Cluster {
    pub(crate) async fn new() -> Cluster {
        let (store_thread, engine, agents) = (
            start_thread(Role::Store),
            start_thread(Role::Engine),
            start_thread(Role::Agents),
        );
        let store = store_thread.spawn(async { Store::in_memory().await.expect("a store") });
        Cluster {
            store: store.await.expect("a store"),
            engine,
            agents,
            registries: std::sync::Mutex::default(),
        }
    }

    /// Opens another connection to the store.
    pub(crate) async fn registry(&self) -> Registry {
        let channel = records::Channel::Tonic(self.store.channel());
        let registry = Registry::from_channel(channel, "/fleet/", Duration::from_secs(60)).await;
        let registry = registry.expect("a connection");
        self.registries
            .lock()
            .expect("the lock is not poisoned")
            .push(registry.clone());
        registry
    }

    /// Adds machines to the cluster.
    pub(crate) async fn join(&self, machines: usize, dir: &Path) -> Vec<Member> {
        let mut members = Vec::new();
        let mut registry = self.registry().await;
        for first in (0..machines).step_by(CONCURRENT_JOINS) {
            let mut joining = Vec::new();
            for number in first..machines.min(first + CONCURRENT_JOINS) {
                if number % MACHINES_PER_CONNECTION == 0 {
                    registry = self.registry().await;
                }
                let join = Member::join(registry.clone(), number, dir.join(number.to_string()));
                joining.push(self.agents.spawn(join));
            }
            for member in joining {
                members.push(member.await.expect("a member"));
            }
        }
        members
    }

    /// Starts the engine on a machine.
    pub(crate) async fn start_engine(&self, member: &Member) -> JoinHandle<()> {
        let (registry, membership) = (self.registry().await, member.membership.clone());
        self.engine.spawn(async move {
            let status = watch::Sender::default();
            let (options, shutdown) = (leader::Options::default(), CancellationToken::new());
            let result = leader::run(&registry, &membership, &options, &status, &shutdown).await;
            panic!("the engine ended: {result:?}");
        })
    }

    /// Submits services with ten different unit files.
    pub(crate) async fn submit(&self, units: usize) {
        let registry = self.registry().await;
        let files: Vec<UnitFile> = (0..10)
            .map(|variant| {
                let text = format!("[Service]\nExecStart=/bin/sleep infinity\nNice={variant}\n");
                UnitFile::parse(text.as_bytes()).expect("a unit file")
            })
            .collect();
        for first in (0..units).step_by(UNITS_PER_BATCH) {
            let writes: Vec<UnitWrite<'_>> = (first..units.min(first + UNITS_PER_BATCH))
                .map(|number| UnitWrite {
                    name: UnitName::parse(&format!("job{}@{}.service", number / 10, number % 10))
                        .expect("a name"),
                    record: UnitRecord::new(files[number % 10].hash(), DesiredState::Launched),
                    file: Some(&files[number % 10]),
                    precondition: Precondition::Absent,
                    machine: None,
                })
                .collect();
            registry
                .put_units(&writes)
                .await
                .expect("units are written");
        }
    }

    /// Returns the number of requests to the store by operation.
    pub(crate) fn operations(&self) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::new();
        for registry in self
            .registries
            .lock()
            .expect("the lock is not poisoned")
            .iter()
        {
            for (name, operation) in registry.operations() {
                *counts.entry(name).or_default() += operation.count;
            }
        }
        counts
    }
}

/// A machine and its tasks.
pub(crate) struct Member {
    membership: Membership,
    tasks: Vec<JoinHandle<()>>,
}

impl Member {
    async fn join(registry: Registry, number: usize, root: PathBuf) -> Member {
        let machine = Machine {
            address: format!("10.{}.{}.{}", number >> 16, number >> 8 & 255, number & 255),
            boot_id: "boot".to_owned(),
            ..Machine::new(MachineId::parse(&format!("{number:032x}")).expect("a machine id"))
        };
        let membership = registry.join(&machine, TTL).await.expect("a membership");
        let directories = Directories::in_directory(&root);
        let systemd = FakeSystemd::boot(&directories.units);
        let agent = Agent::new(registry, Arc::new(systemd), directories, None, None)
            .await
            .expect("an agent");
        let lease = membership.clone();
        let (_, memberships) = watch::channel(membership.clone());
        let agent_task = tokio::spawn(async move {
            agent.run(memberships).await.expect("the agent runs");
        });
        let lease_task = tokio::spawn(async move {
            lease.keep_alive().await;
        });
        Member {
            membership,
            tasks: vec![agent_task, lease_task],
        }
    }

    /// Ends the machine without leaving the cluster, like a power failure.
    pub(crate) fn crash(self) -> MachineId {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.membership.machine.id.clone()
    }
}
