//! The state that all handlers share, and the ways in which they read the registry.
//!
//! Handlers import this module, and it imports no handler. State that outlives a request therefore
//! belongs here, even if only one route uses it.
//!
//! The mirror is a copy of the records in memory, which a watch keeps up to date.

mod flawless_units;
mod member_reports;
pub(crate) mod restart_compat;
pub(crate) mod shared_answers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent::{Containers, Executor, UnitHistory};
use api_types::{v1, v2};
use file_store::Contents;
use members::ClusterHandle;
use members::fencing::FenceAgent;
use meter::Meter;
use model::MachineId;
use records::{MemberRecord, RecordKind, Registry, UnitSnapshot};
use scheduler::PlanContext;
use systemd::Tools;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use unitfile::UnitName;

use super::error::ApiError;
use super::mirror::{MirrorClosed, MirrorHandle, SharedMirror};
use super::page_cache::PageCache;
use super::snapshot::Snapshot;
use crate::metrics::{Page, RequestMetrics};
use flawless_units::FlawlessUnits;
use member_reports::Reports;
use restart_compat::RestartCompat;

/// The measurements that `/fleet/v2/load` keeps between requests.
#[derive(Default)]
pub(crate) struct LoadState {
    pub(crate) meter: std::sync::Mutex<Meter>,
    /// The latest summary of the whole cluster, and when it was collected.
    pub(crate) summary: tokio::sync::Mutex<Option<(Instant, v2::Load)>>,
}

/// What is wrong with an external etcd, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EtcdProblems {
    /// Everything, one or two sentences each.
    pub all: Vec<String>,
    /// Why `Fence=yes` does not hold in all cases. Empty if it does.
    pub fencing: String,
    /// While a server is down: the others, if etcd would lose its majority with one of them.
    pub needed_servers: Vec<String>,
}

/// How long a read may take before the registry is asked whether it answers.
const CHECK_DELAY: Duration = Duration::from_millis(200);

/// How long the mirror may take to receive a change.
const MAX_LAG: Duration = Duration::from_millis(100);

/// How long a request waits for a busy mirror. Reading the records instead would add to the load.
const MAX_CATCH_UP: Duration = Duration::from_secs(1);

/// How many pages of metrics are built at a time.
const MAX_SCRAPES: usize = 4;

/// The API of one fleetd. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    pub(super) registry: Registry,
    pub(super) mirror: SharedMirror,
    /// Default number of items on a page of a list.
    pub(super) page_size: u16,
    pub(super) is_connected: Arc<dyn Fn() -> bool + Send + Sync>,
    pub(super) closing: CancellationToken,
    /// `None` if this machine has no identity.
    pub(super) cluster: Option<ClusterHandle>,
    /// The permanent address of the web page, without a slash at its end.
    pub(super) web_url: Option<String>,
    /// The files of units. `None` if the API only serves the records.
    pub(super) contents: Option<Contents>,
    /// What the members have last reported.
    pub(super) reports: Reports,
    pub(super) flawless_units: FlawlessUnits,
    pub(super) load: Arc<LoadState>,
    /// `None` without `fence_command`.
    pub(super) fence_agent: Option<Arc<FenceAgent>>,
    /// This machine's ID and systemd's programs. `None` if the API only serves the records.
    this_machine: Option<(MachineId, Tools)>,
    /// The podman of this machine.
    pub(super) containers: Option<Arc<Containers>>,
    /// Runs commands as the units of this machine run.
    pub(super) executor: Option<Arc<dyn Executor>>,
    /// The volumes of this machine. `None` for the fleetd of a user.
    pub(super) volumes: Option<volumes::Volumes>,
    /// The checks of this machine. `None` for the fleetd of a user.
    pub(super) inspector: Option<Arc<machine_checks::Inspector>>,
    /// The instances of domains on this machine.
    pub(super) site_instances: Option<Arc<dyn front::ThisMachine>>,
    /// What the visitors of this machine's front get.
    pub(super) front_monitor: front::Monitor,
    /// Which units of the cluster this machine has and had.
    pub(super) unit_history: UnitHistory,
    /// What is wrong with an external etcd.
    pub(super) etcd_problems: watch::Receiver<EtcdProblems>,
    pub(super) request_metrics: Arc<RequestMetrics>,
    pub(super) write_component_metrics: Arc<dyn Fn(&Page) + Send + Sync>,
    pub(super) is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Limits the memory of concurrent requests for `/metrics`, which no client limit covers.
    pub(super) scrapes: Arc<Semaphore>,
    pub(super) machine_pages: Arc<PageCache<v1::Machine>>,
    pub(super) unit_pages: Arc<PageCache<v1::Unit>>,
    pub(super) state_pages: Arc<PageCache<v1::UnitState>>,
    pub(super) restart_compat: Arc<RestartCompat>,
}

impl Api {
    /// Creates an API that serves the records of `registry`, `page_size` items on a page.
    ///
    /// While `is_connected` returns false, every request is answered with 503. Cancelling `closing`
    /// completes the running requests and ends the streams.
    pub fn new(
        registry: Registry,
        page_size: u16,
        is_connected: impl Fn() -> bool + Send + Sync + 'static,
        closing: CancellationToken,
    ) -> Self {
        Api {
            mirror: SharedMirror::new(registry.clone(), closing.clone()),
            registry,
            page_size,
            is_connected: Arc::new(is_connected),
            closing,
            cluster: None,
            web_url: None,
            contents: None,
            reports: Reports::default(),
            flawless_units: FlawlessUnits::default(),
            load: Arc::default(),
            fence_agent: None,
            this_machine: None,
            containers: None,
            executor: None,
            volumes: None,
            inspector: None,
            site_instances: None,
            front_monitor: front::Monitor::default(),
            unit_history: UnitHistory::default(),
            etcd_problems: watch::Sender::default().subscribe(),
            request_metrics: Arc::default(),
            write_component_metrics: Arc::new(|_| {}),
            is_leader: Arc::new(|| false),
            scrapes: Arc::new(Semaphore::new(MAX_SCRAPES)),
            machine_pages: Arc::default(),
            unit_pages: Arc::default(),
            state_pages: Arc::default(),
            restart_compat: Arc::default(),
        }
    }

    /// Sets the threshold of mass-failure protection. Simulations must use the engine's value.
    pub fn with_brake_percent(mut self, percent: u32) -> Self {
        self.mirror.brake_percent = percent;
        self
    }

    /// Sets the cluster that `/fleet/v2/cluster` manages.
    pub fn with_cluster(mut self, cluster: Option<ClusterHandle>) -> Self {
        self.cluster = cluster;
        self
    }

    /// Sets the permanent address of the web page, as browsers write it in `Origin`.
    pub fn with_web_url(mut self, url: Option<String>) -> Self {
        self.web_url = url;
        self
    }

    /// Sets what keeps the files of units.
    pub fn with_contents(mut self, contents: Option<Contents>) -> Self {
        self.contents = contents;
        self
    }

    /// Sets the program that `fleetctl fence test` runs.
    pub fn with_fence_agent(mut self, agent: Option<Arc<FenceAgent>>) -> Self {
        self.fence_agent = agent;
        self
    }

    /// Sets what answers requests for this machine's journal: the entries of units in `history`.
    pub fn with_tools(mut self, machine: MachineId, tools: Tools, history: UnitHistory) -> Self {
        self.this_machine = Some((machine, tools));
        self.unit_history = history;
        self
    }

    /// Sets what answers requests about Quadlets.
    pub fn with_containers(mut self, containers: Arc<Containers>) -> Self {
        self.containers = Some(containers);
        self
    }

    /// Sets what runs the commands of `fleetctl exec`.
    pub fn with_executor(mut self, executor: Arc<dyn Executor>) -> Self {
        self.executor = Some(executor);
        self
    }

    /// Sets what counts the requests of this machine's front.
    pub fn with_front_monitor(mut self, monitor: front::Monitor) -> Self {
        self.front_monitor = monitor;
        self
    }

    /// Sets what finds the instances of domains on this machine.
    pub fn with_site_instances(mut self, machine: Arc<dyn front::ThisMachine>) -> Self {
        self.site_instances = Some(machine);
        self
    }

    /// Sets what checks this machine's conditions.
    pub fn with_inspector(mut self, inspector: Option<Arc<machine_checks::Inspector>>) -> Self {
        self.inspector = inspector;
        self
    }

    /// Sets what carries out requests about this machine's volumes.
    pub fn with_volumes(mut self, volumes: Option<volumes::Volumes>) -> Self {
        self.volumes = volumes;
        self
    }

    /// Sets what is wrong with an external etcd.
    pub fn with_etcd_problems(mut self, problems: watch::Receiver<EtcdProblems>) -> Self {
        self.etcd_problems = problems;
        self
    }

    /// Sets the function that adds the metrics of the engine and the agent to `/metrics`.
    pub fn with_metrics(mut self, write: impl Fn(&Page) + Send + Sync + 'static) -> Self {
        self.write_component_metrics = Arc::new(write);
        self
    }

    /// Sets the function that tells whether this machine leads, and so serves the cluster's metrics.
    pub fn with_leadership(mut self, is_leader: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        self.is_leader = Arc::new(is_leader);
        self
    }

    /// Returns this machine's ID and systemd's programs.
    pub(super) fn this_machine(&self) -> Result<&(MachineId, Tools), ApiError> {
        self.this_machine
            .as_ref()
            .ok_or_else(ApiError::cannot_forward)
    }

    /// Returns the machines that have a certificate; they may be off.
    pub(super) fn members(&self) -> BTreeMap<MachineId, MemberRecord> {
        let cluster = self.cluster.as_ref();
        cluster.map_or_else(BTreeMap::new, |cluster| {
            cluster.access_list.subscribe().borrow().members.clone()
        })
    }

    /// Whether the cluster has a unit.
    pub(super) async fn has_unit(&self, name: &UnitName) -> Result<bool, ApiError> {
        let units = self.read_units(std::slice::from_ref(name)).await?;
        Ok(units.cluster.units.contains_key(name))
    }

    /// Waits for a read, which may take long. If the registry does not answer meanwhile, the client
    /// gets a 503 early.
    pub(super) async fn wait_for<T>(&self, read: impl Future<Output = T>) -> Result<T, ApiError> {
        let check = async {
            sleep(CHECK_DELAY).await;
            self.check_registry().await
        };
        tokio::select! {
            result = read => Ok(result),
            Err(error) = check => Err(error),
        }
    }

    /// Checks that the registry answers, and returns its revision.
    ///
    /// The mirror and streams wait for the registry without end. Their readers call this first, so
    /// that clients get a 503 early.
    pub(super) async fn check_registry(&self) -> Result<i64, ApiError> {
        self.registry
            .ping()
            .await
            .map_err(|error| ApiError::registry("reaching the registry", &error))
    }

    /// Reads all records of these kinds at one revision.
    pub(super) async fn read_records(
        &self,
        kinds: &[RecordKind],
    ) -> Result<model::Cluster, ApiError> {
        self.wait_for(self.registry.snapshot(kinds))
            .await?
            .map_err(|error| ApiError::registry("reading the registry", &error))
    }

    /// Reads all records of these units at one revision.
    pub(super) async fn read_units(&self, names: &[UnitName]) -> Result<UnitSnapshot, ApiError> {
        self.wait_for(self.registry.unit_snapshot(names))
            .await?
            .map_err(|error| ApiError::registry("reading units", &error))
    }

    /// Builds a list from the [current records](Self::current_records) of these kinds.
    pub(super) async fn list<T>(
        &self,
        kinds: &[RecordKind],
        build: fn(&model::Cluster) -> Vec<T>,
    ) -> Result<Vec<T>, ApiError> {
        Ok(build(&*self.current_records(kinds).await?))
    }

    /// Returns the cluster with at least the records of these kinds.
    ///
    /// The shared mirror answers if it runs and is as new as the registry; otherwise the records
    /// are read.
    pub(super) async fn current_records(
        &self,
        kinds: &[RecordKind],
    ) -> Result<Arc<model::Cluster>, ApiError> {
        if let Some(mut mirror) = self.mirror.get_if_synced() {
            let revision = self.check_registry().await?;
            if !self.registry.is_external() {
                _ = timeout(MAX_CATCH_UP, mirror.catch_up(revision)).await;
            }
            if let Ok(cluster) = mirror.query(|snapshot| snapshot.share()).await
                && cluster.revision >= revision
            {
                return Ok(cluster);
            }
        }
        self.read_records(kinds).await.map(Arc::new)
    }

    /// Returns the shared mirror, when it has the changes from before the request.
    pub(super) async fn current_mirror(&self) -> Result<MirrorHandle, ApiError> {
        let revision = self.check_registry().await?;
        let mut mirror = self.mirror.get();
        // in an external etcd, the revision also counts changes to other keys
        let _ = timeout(MAX_LAG, mirror.catch_up(revision)).await;
        Ok(mirror)
    }

    /// Evaluates `query` on the [current mirror](Self::current_mirror).
    pub(super) async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&mut Snapshot) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.current_mirror()
            .await?
            .query(query)
            .await
            .map_err(|MirrorClosed| ApiError::not_connected())
    }

    /// Returns a copy of the cluster and the context to plan with, for work that takes long.
    pub(super) async fn planner_input(&self) -> Result<(model::Cluster, PlanContext), ApiError> {
        self.query(|snapshot| (snapshot.cluster().clone(), snapshot.plan_context()))
            .await
    }
}
