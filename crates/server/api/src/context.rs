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
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::{Containers, Executor, UnitHistory};
use api_types::{v1, v2};
use file_store::Contents;
use members::ClusterHandle;
use members::fencing::FenceAgent;
use meter::Meter;
use model::{Cluster, MachineId};
use records::{Feed, MemberRecord, Mirror, RecordKind, Registry, UnitSnapshot};
use scheduler::{PlanContext, Simulator};
use systemd::Tools;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use unitfile::UnitName;

use super::error::ApiError;
use super::on_demand::OnDemand;
use super::page_cache::PageCache;
use super::snapshot::Snapshot;
use crate::clock;
use crate::metrics::{Page, RequestMetrics};
use flawless_units::FlawlessUnits;
use member_reports::Reports;
use restart_compat::RestartCompat;

/// The measurements that `/fleet/v2/load` keeps between requests.
#[derive(Default)]
pub(crate) struct LoadState {
    pub(crate) meter: std::sync::Mutex<Meter>,
    /// The latest summary of the whole cluster, and when it was collected.
    pub(crate) summary: Mutex<Option<(Instant, v2::Load)>>,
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

/// How long a read may take before the registry is asked whether it answers, and the time until
/// it is asked again.
const CHECK_DELAY: Duration = Duration::from_millis(200);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a question waits for the latest changes. It is then answered without them.
const MAX_LAG: Duration = Duration::from_millis(100);

/// How long a list waits for a busy mirror. Reading the records instead would add to the load.
const MAX_CATCH_UP: Duration = Duration::from_secs(1);

/// How many pages of metrics are built at a time.
const MAX_SCRAPES: usize = 4;

/// The API of one fleetd. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    pub(super) registry: Registry,
    /// Keeps the mirror running between requests.
    feed: Arc<OnDemand<Feed>>,
    snapshot: Arc<OnDemand<Mutex<Snapshot>>>,
    /// The scheduler's cache with which changes are judged, and the records that it has seen last.
    simulator: Arc<OnDemand<parking_lot::Mutex<(Simulator, Mirror)>>>,
    /// The threshold of mass-failure protection.
    brake_percent: u32,
    /// Default number of items on a page of a list.
    pub(super) page_size: u16,
    pub(super) is_connected: Arc<dyn Fn() -> bool + Send + Sync>,
    pub(super) closing: CancellationToken,
    /// `None` if this machine has no identity.
    pub(super) cluster: Option<ClusterHandle>,
    /// The permanent address of the web UI, without a slash at its end.
    pub(super) web_url: Option<String>,
    pub(super) web_listen: Option<SocketAddr>,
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
            feed: OnDemand::new(&closing),
            snapshot: OnDemand::new(&closing),
            simulator: OnDemand::new(&closing),
            brake_percent: PlanContext::default().brake_percent,
            registry,
            page_size,
            is_connected: Arc::new(is_connected),
            closing,
            cluster: None,
            web_url: None,
            web_listen: None,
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
        self.brake_percent = percent;
        self
    }

    /// Sets the cluster that `/fleet/v2/cluster` manages.
    pub fn with_cluster(mut self, cluster: Option<ClusterHandle>) -> Self {
        self.cluster = cluster;
        self
    }

    /// Sets the permanent address of the web UI, as browsers write it in `Origin`, and where this
    /// machine serves it.
    pub fn with_web_ui(mut self, url: Option<String>, listen: Option<SocketAddr>) -> Self {
        (self.web_url, self.web_listen) = (url, listen);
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
        let failure = async {
            sleep(CHECK_DELAY).await;
            loop {
                if let Err(error) = self.check_registry().await {
                    return error;
                }
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            result = read => Ok(result),
            error = failure => Err(error),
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
    pub(super) async fn read_records(&self, kinds: &[RecordKind]) -> Result<Cluster, ApiError> {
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

    /// Builds a list from the records of these kinds. The mirror has them if it runs, but a list is no
    /// reason to start it.
    pub(super) async fn list<T>(
        &self,
        kinds: &[RecordKind],
        build: fn(&Cluster) -> Vec<T>,
    ) -> Result<Vec<T>, ApiError> {
        if let Some(feed) = self.registry.running_feed() {
            let revision = self.check_registry().await?;
            if timeout(MAX_CATCH_UP, feed.catch_up(Some(revision)))
                .await
                .is_ok()
            {
                return Ok(build(&feed.cluster()));
            }
        }
        Ok(build(&self.read_records(kinds).await?))
    }

    /// Returns the feed of the mirror, which may have no records yet.
    pub(super) fn feed(&self) -> Arc<Feed> {
        self.feed.get(|| self.registry.feed())
    }

    /// Returns all records, with every change from before the request.
    pub(super) async fn current_records(&self) -> Result<Arc<Cluster>, ApiError> {
        let (revision, feed) = (self.check_registry().await?, self.feed());
        self.wait_for_mirror(feed.catch_up(Some(revision))).await?;
        Ok(Arc::new(feed.cluster()))
    }

    /// Waits until the mirror has records, and a moment for the changes from before the request.
    pub(super) async fn recent_feed(&self) -> Result<Arc<Feed>, ApiError> {
        let (revision, feed) = (self.check_registry().await?, self.feed());
        _ = timeout(MAX_LAG, feed.catch_up(Some(revision))).await;
        self.wait_for_mirror(feed.wait_for_revision(0)).await?;
        Ok(feed)
    }

    /// As [`wait_for`](Self::wait_for), but fails when fleetd stops.
    async fn wait_for_mirror(&self, wait: impl Future<Output = ()>) -> Result<(), ApiError> {
        tokio::select! {
            biased;
            result = self.wait_for(wait) => result,
            () = self.closing.cancelled() => Err(ApiError::not_connected()),
        }
    }

    /// Evaluates `query` on the [recent records](Self::recent_feed).
    pub(super) async fn query<T>(
        &self,
        query: impl FnOnce(&mut Snapshot) -> T,
    ) -> Result<T, ApiError> {
        self.recent_feed().await?;
        Ok(self.look(query).await)
    }

    /// Evaluates `query` on the latest snapshot, without asking the store for its revision.
    pub(super) async fn look<T>(&self, query: impl FnOnce(&mut Snapshot) -> T) -> T {
        let create = || Mutex::new(Snapshot::new(self.feed().reader(), self.plan_context()));
        let shared = self.snapshot.get(create);
        let mut snapshot = shared.lock().await;
        snapshot.update();
        query(&mut snapshot)
    }

    /// Returns the scheduler's cache for judging changes.
    pub(super) fn simulator(&self) -> Arc<parking_lot::Mutex<(Simulator, Mirror)>> {
        let create = || (Simulator::default(), self.feed().reader()).into();
        self.simulator.get(create)
    }

    /// The planner's input besides the records.
    pub(super) fn plan_context(&self) -> PlanContext {
        PlanContext {
            now: clock::unix_time(),
            brake_percent: self.brake_percent,
            ..PlanContext::default()
        }
    }

    /// Returns the cluster and the context to plan with, for work that takes long.
    pub(super) async fn planner_input(&self) -> Result<(Cluster, PlanContext), ApiError> {
        Ok((self.recent_feed().await?.cluster(), self.plan_context()))
    }
}
