//! Connects each component of the daemon with those that it needs, and starts its tasks.
//!
//! Each task joins one of four groups, which decides when it stops: `engine` first, then `agent`,
//! `membership` and `api`. A supervised task is restarted when it fails. `Err::<(), _>` only gives
//! a task that never returns the `Result` type that this requires.

use std::sync::Arc;

use api::{Api, Listener};
use file_store::Contents;
use futures_util::FutureExt;
use members::fencing::{FenceAgent, Fencer};
use members::{ClusterHandle, detect_failures, follow_ca_replacements, follow_identity_records};
use model::condition::{Condition, Subject};
use model::network::NetworkState;
use network::NetworkFiles;
use records::Membership;
use systemd::Tools;
use tokio::sync::watch;

use super::agent::run_agent;
use super::engine::{EngineRunner, stay_follower};
use super::membership::MembershipKeeper;
use super::network::NetworkMember;
use super::{ClusterParts, Daemon};
use crate::config::Config;
use crate::external_etcd::EtcdMonitor;
use crate::metrics::ComponentMetrics;

impl Daemon {
    pub(super) fn api(&self, config: &Config, tools: Tools, cluster: Option<&ClusterParts>) -> Api {
        let machine_id = self.registration.borrow().machine.id.clone();
        let memberships = self.memberships.clone();
        let engine = self.engine_status.subscribe();
        let metrics = ComponentMetrics {
            agent: self.agent.clone(),
            engine: self.engine_status.subscribe(),
            memberships: self.memberships.clone(),
            registry: self.registry.clone(),
        };
        Api::new(
            self.registry.clone(),
            config.token_limit,
            move || memberships.borrow().is_some(),
            self.components.api.closing(),
        )
        .with_brake_percent(config.brake_percent)
        .with_web_ui(config.web_url.clone(), config.web_listen)
        .with_cluster(cluster.map(|parts| parts.cluster.clone()))
        .with_tools(machine_id, tools, self.agent.unit_history())
        .with_containers(self.agent.containers().clone())
        .with_executor(self.agent.clone())
        .with_volumes(self.volumes.clone())
        .with_inspector(self.inspector.clone())
        .with_leadership(move || engine.borrow().leader_since_time.is_some())
        .with_metrics(move |page| metrics.write(page))
    }

    pub(super) fn serve_api(
        &self,
        api: &Api,
        listeners: Vec<Listener>,
        cluster: Option<&ClusterParts>,
    ) {
        // a simulated machine has no sockets, and no load of its own
        if !listeners.is_empty() {
            let (api, alarms) = (api.clone(), api.clone());
            self.components
                .api
                .spawn_supervised("alarms", move || alarms.clone().send_alarms());
            let record = move || api.clone().record_load();
            self.components.api.spawn_supervised("load history", record);
        }
        for listener in listeners {
            self.components
                .api
                .spawn("API", api.clone().serve(listener));
        }
        if let Some(parts) = cluster {
            parts.port.serve_api(api.clone().router());
            parts.port.serve_gateway(Arc::new(api.clone()));
        }
    }

    /// Serves the web UI at `web_listen`. Tries again while that address is in use, or the
    /// machine does not have it yet.
    pub(super) fn serve_web_page(&self, api: Api) {
        let serve = move || api.clone().serve_web_page();
        self.components.api.spawn_supervised("web page", serve);
    }

    /// Monitors an external etcd, and publishes its problems in `etcd_problems`.
    pub(super) fn start_etcd_monitor(&self, config: &Config) {
        if self.registry.is_external() {
            let monitor = EtcdMonitor {
                registry: self.registry.clone(),
                servers: config.etcd_servers.clone(),
                retention: config.etcd_compaction_retention,
                engine_status: self.engine_status.subscribe(),
                problems: self.etcd_problems.clone(),
            };
            self.components
                .membership
                .spawn_supervised("etcd monitor", move || monitor.clone().run());
        }
    }

    /// Keeps the records of members and users in agreement with this machine.
    pub(super) fn follow_identity_records(&self, parts: ClusterParts) {
        let (cluster, registry) = (parts.cluster.clone(), self.registry.clone());
        let replace =
            move || follow_ca_replacements(cluster.clone(), registry.clone()).map(Err::<(), _>);
        self.components
            .membership
            .spawn_supervised("CA replacement", replace);
        let (parts, memberships) = (Arc::new(parts), self.memberships.clone());
        let run = move || {
            let (parts, memberships) = (parts.clone(), memberships.clone());
            async move {
                follow_identity_records(
                    &parts.cluster,
                    &parts.directory,
                    &parts.address,
                    &memberships,
                )
                .await
                .map(|never| match never {})
            }
        };
        self.components.membership.spawn_supervised("identity", run);
    }

    /// Starts this machine's part of the network, and returns the state that the machine registers.
    /// The receiver begins with the saved state, so that a restart of fleetd changes no DNS name.
    pub(super) fn start_network(
        &self,
        files: Option<NetworkFiles>,
        cluster: Option<ClusterHandle>,
    ) -> watch::Receiver<Option<NetworkState>> {
        let files = files.filter(|_| cluster.is_some());
        let (state, receiver) = watch::channel(files.and_then(NetworkFiles::state));
        if let Some((files, cluster)) = files.zip(cluster) {
            let member = Arc::new(NetworkMember {
                files,
                cluster,
                registry: self.registry.clone(),
                agent: self.agent.clone(),
                state,
            });
            self.components
                .membership
                .spawn_supervised("network", move || Box::pin(member.clone().run()));
        }
        receiver
    }

    pub(super) fn start_membership(
        &self,
        config: &Config,
        membership: watch::Sender<Option<Membership>>,
        network: watch::Receiver<Option<NetworkState>>,
    ) {
        let (servers, remedy) = if config.embedded_store {
            (
                "the embedded store".to_owned(),
                "run \"fleetctl cluster status\" to see which machines must be online",
            )
        } else {
            (
                format!("etcd at {}", config.etcd_servers.join(", ")),
                if config.etcd_servers_set {
                    "start etcd there, or correct the etcd options in fleet.conf"
                } else {
                    "run \"fleetctl cluster init\" or \"join\", or start etcd there, or set etcd_servers"
                },
            )
        };
        let keeper = MembershipKeeper {
            registry: self.registry.clone(),
            servers,
            remedy,
            may_have_no_cluster: !config.embedded_store && !config.etcd_servers_set,
            was_member: self.registration.borrow().machine.rejoined,
            registration: self.registration.subscribe(),
            own_units: self.agent.own_units(),
            has_real_machine: self.volumes.is_some(),
            podman: self.agent.containers().version(),
            network,
            membership,
        };
        self.components
            .membership
            .spawn_supervised("membership", move || keeper.clone().run());
    }

    pub(super) fn start_front(
        &self,
        cluster: ClusterHandle,
        local: Arc<dyn front::ThisMachine>,
        monitor: front::Monitor,
    ) {
        let (registry, names) = (self.registry.clone(), self.names.clone());
        let run = move || {
            front::run(
                cluster.clone(),
                registry.clone(),
                local.clone(),
                names.clone(),
                monitor.clone(),
            )
        };
        self.components.membership.spawn_supervised("front", run);
    }

    pub(super) fn start_failure_detector(&self, cluster: ClusterHandle) {
        let registry = self.registry.clone();
        let run = move || detect_failures(cluster.clone(), registry.clone()).map(Err::<(), _>);
        self.components
            .membership
            .spawn_supervised("failure detector", run);
    }

    /// Maintains this machine's copies of files, for as long as it is a member.
    pub(super) fn start_contents(&self, contents: Contents) {
        let memberships = self.memberships.clone();
        let run = move || contents.clone().run(memberships.clone()).map(Err::<(), _>);
        self.components.membership.spawn_supervised("contents", run);
    }

    /// Starts the volumes in the membership's group, which stops after the agent's: a machine that
    /// leaves hands its volumes over after its units have stopped.
    pub(super) fn start_volumes(&self) {
        if let Some(volumes) = self.volumes.clone() {
            self.components
                .membership
                .spawn_supervised("volumes", move || volumes.clone().run());
        }
    }

    pub(super) fn start_checks(&self) {
        let registry = self.registry.clone();
        self.components
            .membership
            .spawn_supervised("store condition", move || {
                let registry = registry.clone();
                async move { Err::<(), _>(registry.maintain_store_condition().await) }
            });
        if let Some(inspector) = self.inspector.clone() {
            let memberships = self.memberships.clone();
            let run = move || super::conditions::run(inspector.clone(), memberships.clone());
            self.components.membership.spawn_supervised("checks", run);
        }
    }

    pub(super) fn start_agent(&self) {
        let (agent, memberships) = (self.agent.clone(), self.memberships.clone());
        let machine = self.registration.borrow().machine.id.clone();
        self.components.agent.spawn_supervised("agent", move || {
            run_agent(agent.clone(), machine.clone(), memberships.clone())
        });
    }

    /// Switches lost machines off if `fence_command` is set. Returns the fence agent.
    pub(super) fn start_fencer(
        &self,
        config: &Config,
        cluster: Option<&ClusterParts>,
    ) -> Option<Arc<FenceAgent>> {
        let program = config.fence_command.clone()?;
        let directory = config.fence_directory.clone();
        let cluster = cluster.map(|parts| parts.cluster.clone());
        let agent = Arc::new(FenceAgent::new(
            program,
            directory,
            config.fence_timeout,
            cluster,
        ));
        let fencer = Fencer {
            registry: self.registry.clone(),
            memberships: self.memberships.clone(),
            agent: agent.clone(),
        };
        let run = move || fencer.clone().run();
        self.components.agent.spawn_supervised("fencer", run);
        Some(agent)
    }

    pub(super) fn start_engine(&self, config: &Config, cluster: Option<ClusterHandle>) {
        if config.disable_engine {
            // the text of fleet 1.0, which operators' alerts look for
            tracing::info!("Not starting engine; disable-engine is set");
            self.registry
                .own_conditions()
                .set(Subject::Engine, Condition::failed("disable_engine is set"));
            let memberships = self.memberships.clone();
            self.components
                .membership
                .spawn_supervised("disabled engine", move || {
                    stay_follower(memberships.clone())
                });
            return;
        }
        let etcd = self.etcd_problems.subscribe();
        let runner = EngineRunner {
            registry: self.registry.clone(),
            memberships: self.memberships.clone(),
            options: ::leader::Options {
                reconcile_interval: config.engine_reconcile_interval,
                brake_percent: config.brake_percent,
                has_real_machines: self.inspector.is_some(),
                can_lose_machine: Arc::new(move || {
                    cluster
                        .as_ref()
                        .is_none_or(|cluster| api::can_lose_machine(cluster, &etcd.borrow()))
                }),
            },
            status: self.engine_status.clone(),
            resign: self.resign.clone(),
        };
        self.components
            .engine
            .spawn_supervised("engine", move || runner.clone().run());
    }
}
