//! The components of one machine: membership, engine, agent and API.
//!
//! They start and stop together, but none waits for another one, and failed ones are restarted.
//! While etcd is unreachable, the API answers 503 and the units keep running.
//!
//! The *membership* keeps the machine's record and its lease. The *engine* takes part in the
//! election, and runs the scheduler while this machine leads.

mod agent;
mod conditions;
mod connections;
mod contents;
mod engine;
mod liveness;
mod membership;
mod network;
mod sites;
mod start;
mod state_dump;
mod task_group;

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ::agent::{Agent, AgentError, CredentialSource, Directories, LeaveLimits};
use ::file_store::Contents;
use api::{Credentials, Listener};
use machine_checks::Inspector;
use members::{ClusterHandle, ClusterPort, OwnAddress};
use model::Machine;
use records::{OwnConditions, RecordKind, Registry};
use systemd::{Systemd, Tools};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use unitfile::UnitName;
use volumes::Volumes;

pub(crate) use self::agent::ISOLATION_DELAY;
use self::agent::release_stopped_units;
use self::contents::AgentContents;
use self::liveness::Liveness;
use self::membership::{MembershipReceiver, Registration};
pub(crate) use self::task_group::TaskGroup;
use crate::config::Config;
use crate::notify::LivenessCheck;

/// Maximum time for the units to stop when the machine leaves, unless they are fenced.
const UNIT_STOP_TIMEOUT: Duration = Duration::from_secs(75);

/// Maximum time for the engine to give up its leadership.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum time to delete the machine's registration.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum time for clients to read their last responses.
const API_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// What a daemon needs.
pub struct Parts {
    /// The configuration.
    pub config: Config,
    /// The machine as it will be registered.
    pub machine: Machine,
    /// The cluster's records.
    pub registry: Registry,
    /// The machine's systemd.
    pub systemd: Arc<dyn Systemd>,
    /// The programs that show this machine's units and journal.
    pub tools: Tools,
    /// The agent's directories.
    pub directories: Directories,
    /// The directory for the contents of files. `None` for a simulated machine, which keeps none.
    pub content_dir: Option<PathBuf>,
    /// Whether the daemon has a real machine, whose volumes it keeps and whose conditions it checks.
    pub has_real_machine: bool,
    /// The sockets of the API.
    pub listeners: Vec<Listener>,
    /// The cluster that gave this machine its certificate. `None` if the machine has none.
    pub cluster: Option<ClusterParts>,
}

/// What a daemon needs to be a member of a cluster with certificates.
pub struct ClusterParts {
    /// The cluster.
    pub cluster: ClusterHandle,
    /// The open port for members and users. It is closed after the daemon has stopped.
    pub port: Arc<ClusterPort>,
    /// The directory of the machine's identity.
    pub directory: PathBuf,
    /// The address at which other machines reach this one.
    pub address: watch::Receiver<OwnAddress>,
}

/// What happens to this machine's units when fleetd stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    /// They keep running, and the next fleetd takes over. The machine stays a member while its
    /// [lease](crate::lease) lasts.
    KeepUnits,
    /// They stop and move to other machines. The machine leaves the cluster.
    HandOver,
    /// As [`Shutdown::HandOver`], before the machine shuts down: running jobs may end first.
    MachineShutdown,
}

/// Whether the cluster has other machines, which could take over from one that leaves.
#[derive(Clone, Copy)]
enum Successors {
    Some,
    None,
    /// The records are out of reach, so no unit moves.
    Unknown,
}

/// A running daemon.
pub struct Daemon {
    agent: Arc<Agent>,
    volumes: Option<Volumes>,
    inspector: Option<Arc<Inspector>>,
    names: Option<dns::NameFiles>,
    registry: Registry,
    registration: watch::Sender<Registration>,
    memberships: MembershipReceiver,
    engine_status: watch::Sender<::leader::Status>,
    etcd_problems: watch::Sender<api::EtcdProblems>,
    /// Cancelled when the engine must give up its leadership.
    resign: CancellationToken,
    components: Components,
    liveness: Arc<Liveness>,
    /// See [`LeaveLimits::keeps_files`].
    keeps_unit_files: bool,
}

/// The tasks of each component, which stop one after the other.
#[derive(Default)]
struct Components {
    engine: TaskGroup,
    agent: TaskGroup,
    membership: TaskGroup,
    api: TaskGroup,
}

impl Daemon {
    /// Starts all components. The API answers when this returns.
    ///
    /// # Errors
    /// The agent's directories are unusable, or systemd does not answer.
    #[boxed::future]
    pub async fn start(parts: Parts) -> Result<Self, AgentError> {
        let credentials = parts.cluster.as_ref().map(|parts| {
            let records = parts.cluster.records.clone();
            Arc::new(Credentials { records }) as Arc<dyn CredentialSource>
        });
        Daemon::start_with_credentials(parts, credentials).await
    }

    /// Starts all components like [`Daemon::start`], with another source of credentials.
    ///
    /// # Errors
    /// As for [`Daemon::start`].
    #[boxed::future]
    pub async fn start_with_credentials(
        parts: Parts,
        credentials: Option<Arc<dyn CredentialSource>>,
    ) -> Result<Self, AgentError> {
        let Parts {
            config,
            machine,
            registry,
            systemd,
            tools,
            directories,
            content_dir,
            has_real_machine,
            listeners,
            cluster,
        } = parts;
        let membership = watch::Sender::new(None);
        let contents = content_dir.map(|directory| {
            Contents::new(::file_store::Options {
                machine: machine.id.clone(),
                directory,
                quota: config.content_quota_bytes,
                voters: config.store_voters,
                registry: registry.clone(),
                cluster: cluster.as_ref().map(|parts| parts.cluster.clone()),
            })
        });
        let source = contents.clone().map(|it| Arc::new(AgentContents(it)) as _);
        let network_files = directories.network;
        // only a real machine has a network, and a front
        let names = network_files.and(directories.names.clone());
        let receipts = directories.receipts.clone();
        let inspector = has_real_machine.then(|| {
            Inspector::new(
                registry.clone(),
                systemd.clone(),
                conditions::helpers(directories.names.as_ref()),
                receipts.clone(),
            )
        });
        let agent = Agent::new(
            registry.clone(),
            systemd,
            directories,
            credentials.clone(),
            source,
        )
        .await?;
        let volumes = has_real_machine.then(|| {
            Volumes::new(volumes::Options {
                machine: machine.id.clone(),
                registry: registry.clone(),
                memberships: membership.subscribe(),
                cluster: cluster.as_ref().map(|parts| parts.cluster.clone()),
                credentials,
                link: agent.volumes().clone(),
                fence: agent.fence().clone(),
                executor: agent.clone(),
            })
        });
        let components = Components::default();
        let liveness = Liveness {
            agent: agent.clone(),
            memberships: membership.subscribe(),
            registry: registry.clone(),
            api_socket: listeners.iter().find_map(Listener::path),
            api_closing: components.api.closing(),
        };
        let registration = Registration::new(machine, config.agent_ttl, &registry);
        let daemon = Daemon {
            agent,
            volumes,
            inspector,
            names,
            registration: watch::Sender::new(registration),
            registry: registry.clone(),
            memberships: membership.subscribe(),
            engine_status: watch::Sender::default(),
            etcd_problems: watch::Sender::default(),
            resign: CancellationToken::new(),
            components,
            liveness: Arc::new(liveness),
            keeps_unit_files: false,
        };
        // the shared state is complete; now start the tasks of each component
        daemon.start_etcd_monitor(&config);
        let fence_agent = daemon.start_fencer(&config, cluster.as_ref());
        let sites = Arc::new(sites::LocalSites {
            agent: daemon.agent.clone(),
            registration: daemon.registration.subscribe(),
            network: network_files,
            names: daemon.names.clone(),
            web_ui: config.web_ui(),
        });
        let front_monitor = front::Monitor::default();
        let api = daemon
            .api(&config, tools, cluster.as_ref())
            .with_contents(contents.clone())
            .with_site_instances(sites.clone())
            .with_front_monitor(front_monitor.clone())
            .with_fence_agent(fence_agent)
            .with_etcd_problems(daemon.etcd_problems.subscribe());
        daemon.serve_api(&api, listeners, cluster.as_ref());
        daemon.serve_web_page(api);
        let handle = cluster.as_ref().map(|parts| parts.cluster.clone());
        if let Some(cluster) = cluster {
            daemon.start_failure_detector(cluster.cluster.clone());
            daemon.follow_identity_records(cluster);
        }
        if let Some(contents) = contents {
            daemon.start_contents(contents);
        }
        let network = daemon.start_network(network_files, handle.clone());
        if let Some(cluster) = handle.as_ref().filter(|_| network_files.is_some()) {
            daemon.start_front(cluster.clone(), sites, front_monitor);
        }
        if network_files.is_some() {
            daemon.start_connections(receipts, network.clone());
        }
        daemon.start_membership(&config, membership, network);
        daemon.start_agent();
        daemon.start_volumes();
        daemon.start_checks();
        daemon.start_engine(&config, handle);
        Ok(daemon)
    }

    /// Registers the machine again, with what has changed in the configuration.
    pub fn reload(&self, machine: Machine, agent_ttl: Option<Duration>) {
        self.registration
            .send_replace(Registration::new(machine, agent_ttl, &self.registry));
    }

    /// Waits until this machine is a member of the cluster.
    pub async fn joined(&self) {
        let mut memberships = self.memberships.clone();
        // fails only while the daemon stops
        let _ = memberships.wait_for(Option::is_some).await;
    }

    /// Returns this machine's memberships, as they come and go.
    pub(crate) fn memberships(&self) -> MembershipReceiver {
        self.memberships.clone()
    }

    /// Returns the results of this machine's checks.
    pub(crate) fn conditions(&self) -> &OwnConditions {
        self.registry.own_conditions()
    }

    /// Runs a further check now, at intervals, and whenever an operator asks for the status.
    pub(crate) async fn add_check(&self, check: machine_checks::Check) {
        if let Some(inspector) = &self.inspector {
            inspector.add_check(check).await;
        }
    }

    /// Makes [`stop`](Self::stop) leave the files of the units in place.
    pub(crate) fn keep_unit_files(&mut self) {
        self.keeps_unit_files = true;
    }

    /// Returns the agent.
    pub fn agent(&self) -> &Arc<Agent> {
        &self.agent
    }

    /// Returns this machine's membership, while it has one.
    pub fn membership(&self) -> Option<records::Membership> {
        self.memberships.borrow().clone()
    }

    /// Returns the check whether the components still work.
    pub fn liveness_check(&self) -> LivenessCheck {
        let liveness = self.liveness.clone();
        Arc::new(move || {
            let liveness = liveness.clone();
            Box::pin(async move { liveness.check().await })
        })
    }

    /// Returns the state of all components in one line of JSON.
    pub fn dump_state(&self) -> String {
        state_dump::dump(
            &self.agent,
            self.memberships.borrow().as_ref(),
            &self.engine_status.borrow(),
            &self.registry.watches(),
        )
    }

    /// Stops all components. Unless its units keep running, the machine stops them and leaves the
    /// cluster.
    ///
    /// The order matters. The engine resigns first, so that another leader can move the units. The
    /// membership renews the lease until the units and volumes are handed over. Only then is the
    /// registration deleted, and the API stops last.
    #[boxed::future]
    pub async fn stop(self, shutdown: Shutdown) {
        let mut successors = Successors::Unknown;
        if shutdown != Shutdown::KeepUnits {
            self.resign.cancel();
            // without an answer from etcd, the leadership ends with the lease
            let resigned = timeout(RESIGN_TIMEOUT, self.components.engine.join());
            (_, successors) = tokio::join!(resigned, self.successors());
        }
        // how long the units may take to stop; `None` if they keep running
        let limits = match (shutdown, successors) {
            (Shutdown::KeepUnits, _) => None,
            (Shutdown::HandOver, _) => Some(LeaveLimits::within(UNIT_STOP_TIMEOUT)),
            (Shutdown::MachineShutdown, Successors::None) => Some(LeaveLimits::of_last_machine()),
            (Shutdown::MachineShutdown, _) => Some(LeaveLimits::before_shutdown()),
        };
        let limits = limits.map(|limits| LeaveLimits {
            keeps_files: self.keeps_unit_files,
            ..limits
        });
        self.components.engine.stop().await;
        self.components.agent.stop().await;
        let may_leave = match (limits, &self.volumes) {
            (Some(limits), Some(volumes)) => self.hand_over_with_volumes(limits, volumes).await,
            (Some(limits), None) => self.hand_over_units(limits).await,
            (None, _) => false,
        };
        self.components.membership.stop().await;
        if let Some(names) = self.names.as_ref().filter(|_| limits.is_some()) {
            let departure = match (shutdown, successors) {
                (Shutdown::MachineShutdown, Successors::Some) => front::Departure::Shutdown,
                (Shutdown::MachineShutdown, _) => front::Departure::ShutdownWithoutHandover,
                _ => front::Departure::Stop,
            };
            front::leave(names, departure).await;
        }
        if may_leave {
            self.agent.fence().end_lease();
            self.leave_cluster().await;
        }
        if timeout(API_STOP_TIMEOUT, self.components.api.stop())
            .await
            .is_err()
        {
            tracing::debug!("closing API connections whose clients do not read");
        }
    }

    async fn successors(&self) -> Successors {
        let own = self.registration.borrow().machine.id.clone();
        let machines = self.registry.snapshot(&[RecordKind::Machines]);
        match timeout(RESIGN_TIMEOUT, machines).await {
            Ok(Ok(cluster)) if cluster.machines.keys().any(|id| *id != own) => Successors::Some,
            Ok(Ok(_)) => Successors::None,
            _ => Successors::Unknown,
        }
    }

    /// Like [`hand_over_units`](Self::hand_over_units), and then hands the replicated volumes over.
    async fn hand_over_with_volumes(&self, limits: LeaveLimits, volumes: &Volumes) -> bool {
        let hand_over = async {
            // announce early, because the store may soon lose its majority
            let (may_leave, ()) =
                tokio::join!(self.hand_over_units(limits), volumes.announce_departure());
            volumes.hand_over(may_leave).await;
            // announce again: the machine that holds a volume may have removed the first
            // announcement before it knew of the shutdown
            volumes.announce_departure().await;
            may_leave
        };
        tokio::select! {
            may_leave = hand_over => may_leave,
            never = volumes.finish_without_lease() => match never {},
        }
    }

    /// Announces that the machine leaves, and stops its units. Each unit may start on another
    /// machine as soon as it has stopped here.
    ///
    /// Returns false if fenced units may still be running, or units may have their addresses. The
    /// machine must then stay a member until its lease expires, because other machines take them over
    /// soon afterwards.
    async fn hand_over_units(&self, limits: LeaveLimits) -> bool {
        self.registration
            .send_modify(|registration| registration.machine.leaving = true);
        let membership = self.memberships.borrow().clone();
        let machine_id = membership.as_ref().map(|membership| &membership.machine.id);
        let (stopped_sender, stopped_receiver) = mpsc::unbounded_channel();
        let stop_units = async move {
            let on_stopped = |unit: &UnitName| drop(stopped_sender.send(unit.clone()));
            self.agent.leave(machine_id, limits, on_stopped).await
        };
        let release_units = release_stopped_units(&self.memberships, stopped_receiver);
        let (still_running, ()) = tokio::join!(stop_units, release_units);
        match still_running {
            Ok(units) if units.is_empty() => {}
            Ok(units) => tracing::warn!(?units, "units did not stop in time"),
            Err(error) => {
                let error: &dyn Error = &error;
                tracing::error!(error, "stopping the units failed");
            }
        }
        if self.agent.may_run_fenced() {
            tracing::warn!(
                "fenced units may still be running: staying a member until the lease expires"
            );
            return false;
        }
        if self.agent.may_have_addresses() {
            tracing::warn!("units still have addresses: staying a member until the lease expires");
            return false;
        }
        true
    }

    /// Deletes the machine's registration. Retries for a while if etcd does not answer.
    async fn leave_cluster(&self) {
        let Some(membership) = self.memberships.borrow().clone() else {
            return;
        };
        let started = Instant::now();
        while let Err(error) = membership.leave().await {
            if started.elapsed() > LEAVE_TIMEOUT {
                let error: &dyn Error = &error;
                tracing::warn!(
                    error,
                    "leaving the cluster failed: the machine stays a member until its lease expires"
                );
                return;
            }
        }
    }
}
