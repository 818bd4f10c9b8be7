//! The life of the process: starts the daemon, handles signals, and stops the daemon as systemd
//! intends.
//!
//! `member` is `None` on a machine that has no certificate of a cluster. A machine whose disk was
//! cloned from a member has the identity of that member, its *original*, and must stay out of the
//! cluster. Variables such as `_watchdog` keep a background task alive until they are dropped.

mod boot;
mod config_check;
mod connect;
mod port;
mod restart;
mod stop;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::Directories;
use anyhow::Context;
use api::Listener;
use identity::MachineIdentity;
use members::{ClusterHandle, CurrentIdentity, RemoteMembers, ThisMember, memory, repair_identity};
use model::condition::Subject;
use model::{Machine, MachineId};
use records::Registry;
use systemd::{Bus, DbusSystemd, OwnJob, ShutdownInhibitor, Tools};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use self::connect::Connection;
use self::stop::{Servers, own_job, stop, stop_in_shutdown, wait_for_machine_shutdown};
use crate::config::{self, Config, LoadedConfig};
use crate::daemon::{ClusterParts, Daemon, Parts, Shutdown, TaskGroup};
use crate::embedded_store::{EmbeddedStore, StoreError, missing_copy};
use crate::log::LogLevel;
use crate::machine::MachineFacts;
use crate::migration::MachineFiles;
use crate::network_changes::{NetworkChanges, choose_addresses};
use crate::paths::{self, Paths};
use crate::signals::{Signal, Signals};
use crate::{dns, kept_out, mesh, notify, sockets};

/// Interval between checks whether the machine-id has changed.
const MACHINE_ID_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// What stays the same when the configuration is reloaded.
pub struct Process {
    /// The configuration file, if there is one.
    pub config_file: Option<PathBuf>,
    /// The level of the log.
    pub log_level: LogLevel,
    /// The paths that no option sets.
    pub paths: Paths,
}

impl Process {
    /// Runs the daemon until a signal or a shutdown of the machine stops it.
    ///
    /// | cause of the stop | the units |
    /// |---|---|
    /// | `systemctl restart`, a failed store, a changed machine-id | keep running |
    /// | `systemctl stop`, the discovery that this machine is a clone | stop |
    /// | a shutdown of the machine | stop; running jobs may end first |
    ///
    /// # Errors
    /// The machine-id, the directories, systemd, the sockets or the embedded store cannot be used.
    pub async fn run(self, loaded: LoadedConfig) -> anyhow::Result<()> {
        loaded.log_warnings();
        self.begin_attempt();
        let ended = Box::pin(self.run_with(loaded.config.clone())).await;
        if ended.is_err() {
            self.start_alone_if_due(&loaded.config).await;
        }
        ended
    }

    async fn run_with(&self, mut config: Config) -> anyhow::Result<()> {
        let mut signals = Signals::new()?;
        let liveness = watch::Sender::new(None);
        let _watchdog =
            AbortOnDropHandle::new(os::task::spawn(notify::watchdog(liveness.subscribe())));
        // the start of the store or the first membership may have to wait for other machines
        let _ready = AbortOnDropHandle::new(os::task::spawn(notify::ready_after_timeout()));
        let _memory = AbortOnDropHandle::new(os::task::spawn(memory::return_released()));

        // 1. Identify the machine, and open its sockets. A known clone goes no further.
        let mut network = NetworkChanges::start(self.paths.machine_facts())
            .context("following the interfaces")?;
        let mut machine = self
            .describe_machine(&config)
            .context("unable to determine local machine ID")?;
        let machine_id = machine.id.clone();
        machine.rejoined = !self.is_first_start();
        let (identity, store_dir) = (&self.paths.identity, &config.store_dir);
        repair_identity(identity, store_dir, &machine_id)
            .await
            .context("using the machine's identity")?;
        let (member, port_problem) = self.open_member(&config, &machine_id).await?;
        let listeners = sockets::listeners(&self.paths.api_socket).await?;
        if let Some(member) = &member {
            choose_addresses(member, &config, &mut machine, &self.paths.machine_facts());
            if self.is_first_start() {
                member.look_for_original(&machine_id).await;
            }
            if let Some(original) = member.connector.instances().original() {
                // both have the same WireGuard key, so the clone would get the original's packets
                self.end_boot();
                mesh::disconnect(self.paths.directories.network).await;
                return kept_out::run(member, &machine_id, &original, &listeners, &mut signals)
                    .await;
            }
            // other members answer the applications' gateway requests until this one can
            let others = RemoteMembers::load(identity, &machine_id);
            member.port.relay_gateway(others.unwrap_or_default());
        }

        // 2. Connect to the records.
        if let Some(member) = member.as_ref().filter(|it| it.identity.get().is_new_member) {
            // the machine has just joined, so its records belong to an earlier cluster
            EmbeddedStore::discard_records(&config.store_dir)?;
            MachineIdentity::remove_new_member_mark(&member.directory)?;
        }
        let _left_out = member.as_ref().map(|member| {
            AbortOnDropHandle::new(os::task::spawn(ready_if_left_out(member.identity.clone())))
        });
        let _authority = member.as_ref().map(|member| {
            let (identity, path) = (member.identity.clone(), self.paths.authority.clone());
            AbortOnDropHandle::new(os::task::spawn(identity.publish_authority(path)))
        });
        let embedded_store = config.uses_embedded_store(member.is_some());
        // the store of a new member starts when it has found another one
        let _search = member
            .as_ref()
            .filter(|_| embedded_store)
            .map(ThisMember::search_members);
        let connection = self.connect(&config, &machine, member.as_ref(), embedded_store);
        let Connection {
            registry,
            store,
            early_renewal,
            _mesh,
        } = tokio::select! {
            connected = connection => match connected {
                Ok(connection) => connection,
                Err(error) => {
                    missing_copy::explain_failure(&error, &listeners).await;
                    return Err(error);
                }
            },
            never = self.start_alone_in_time(&config) => match never {},
            stopped = missing_copy::explain(&config.store_dir, &listeners, &mut signals), if embedded_store => return Ok(stopped?),
            () = found_original(member.as_ref()), if embedded_store => return Ok(()),
        };

        // 3. Start the daemon. The DNS tasks outlive it, because services resolve names until they
        // have stopped.
        let dns_tasks = TaskGroup::default();
        let conditions = registry.own_conditions();
        let store_check = store
            .as_ref()
            .map(|store| store.report_remedies(conditions));
        conditions.set_failure(
            Subject::Helper("fleet.service".to_owned()),
            port_problem.clone(),
        );
        let (daemon, systemd) = self
            .start_daemon(
                &config,
                machine.clone(),
                (registry.clone(), store.as_ref()),
                member.as_ref(),
                &dns_tasks,
                listeners,
            )
            .await?;
        self.end_boot();
        for check in store_check
            .into_iter()
            .chain([self.config_check(&config, conditions)])
        {
            daemon.add_check(check).await;
        }
        // the service that renews the lease during a restart must run before fleetd ends
        let restart =
            self.prepare_restart(&daemon, &config, &machine, store.is_some(), early_renewal);
        let mut servers = Servers {
            store,
            member,
            restart,
        };
        liveness.send_replace(Some(daemon.liveness_check()));

        // 4. Run until there is a cause to stop.
        let config_at_start = config.clone();
        tokio::select! {
            () = self.handle_changes(&mut signals, &mut network, &mut config, machine, &daemon, servers.member.as_ref()) => {
                notify::stopping();
                match own_job(&systemd).await {
                    OwnJob::Restart => {
                        servers.restart.begin(servers.store.as_ref(), &registry).await;
                        stop(daemon, servers, Shutdown::KeepUnits).await?;
                    }
                    OwnJob::Stop => stop(daemon, servers, Shutdown::HandOver).await?,
                    OwnJob::Shutdown => {
                        stop_in_shutdown(daemon, servers, Shutdown::HandOver, &systemd).await?;
                    }
                }
            }
            error = store_end(servers.store.as_ref()) => {
                if error.discards_records() {
                    // report success to "systemctl start" and "cluster join", because the next
                    // start repairs the store
                    notify::ready();
                }
                // systemd restarts fleetd
                notify::stopping();
                if servers.is_only_machine() {
                    servers.restart.begin(None, &registry).await;
                }
                // ignore the result, which would only repeat the store's failure
                _ = stop(daemon, servers, Shutdown::KeepUnits).await;
                if error.discards_records() {
                    EmbeddedStore::discard_records(&config.store_dir)?;
                }
                return Err(error.into());
            }
            () = found_original(servers.member.as_ref()) => {
                notify::stopping();
                stop(daemon, servers, Shutdown::HandOver).await?;
            }
            () = self.port_is_free(&config_at_start, &machine_id), if port_problem.is_some() => {
                servers.restart.begin(None, &registry).await;
                stop(daemon, servers, Shutdown::KeepUnits).await?;
                anyhow::bail!("the cluster's port can be opened now: restarting, units keep running");
            }
            () = machine_id_changed(&machine_id) => {
                tracing::info!("machine-id changed: restarting");
                stop(daemon, servers, Shutdown::KeepUnits).await?;
            }
            inhibitor = ShutdownInhibitor::wait_for_shutdown() => {
                tracing::info!("machine shuts down: handing over its units");
                stop_in_shutdown(daemon, servers, Shutdown::MachineShutdown, &systemd).await?;
                wait_for_machine_shutdown(&mut signals, inhibitor).await;
            }
        }
        Ok(())
    }

    async fn start_daemon(
        &self,
        config: &Config,
        machine: Machine,
        (registry, store): (Registry, Option<&EmbeddedStore>),
        member: Option<&ThisMember>,
        dns_tasks: &TaskGroup,
        listeners: Vec<Listener>,
    ) -> anyhow::Result<(Daemon, Arc<DbusSystemd>)> {
        let bus = if config.systemd_user {
            Bus::User
        } else {
            Bus::System
        };
        let cluster =
            member.map(|member| cluster_parts(config, &machine.id, &registry, store, member));
        let systemd = DbusSystemd::connect(bus)
            .await
            .context("connecting to systemd")?;
        let files = MachineFiles {
            number: &self.paths.identity.with_file_name("migration"),
            directories: &self.paths.directories,
            root: (!config.systemd_user).then_some(Path::new("/")),
        };
        Box::pin(files.migrate(&systemd)).await;
        let names = dns::provide(
            config,
            &self.paths,
            &machine.id,
            &registry,
            &systemd,
            dns_tasks,
        )
        .await;
        let systemd = Arc::new(systemd);
        let parts = Parts {
            config: Config {
                embedded_store: store.is_some(),
                ..config.clone()
            },
            machine,
            registry,
            systemd: systemd.clone(),
            tools: Tools::new(bus),
            directories: Directories {
                names,
                revision: store.and_then(EmbeddedStore::volatile_directory),
                ..self.paths.directories.clone()
            },
            content_dir: Some(config.content_dir.clone()),
            has_real_machine: !config.systemd_user,
            listeners,
            cluster,
        };
        Ok((Daemon::start(parts).await?, systemd))
    }

    /// Handles signals, and changes of this machine's address, until a signal asks fleetd to stop.
    async fn handle_changes(
        &self,
        signals: &mut Signals,
        network: &mut NetworkChanges,
        config: &mut Config,
        mut machine: Machine,
        daemon: &Daemon,
        member: Option<&ThisMember>,
    ) {
        loop {
            let signal = tokio::select! {
                signal = signals.next() => signal,
                moved = network.next(config, &machine, member) => {
                    if moved.address != machine.address {
                        tracing::info!(address = moved.address, "this machine has another address");
                    }
                    machine = moved;
                    daemon.reload(machine.clone(), config.agent_ttl);
                    continue;
                }
            };
            match signal {
                Signal::Stop => return,
                Signal::Reload => {
                    if let Some(reloaded) = self.reload(config) {
                        machine = reloaded;
                        if let Some(member) = member {
                            choose_addresses(
                                member,
                                config,
                                &mut machine,
                                &self.paths.machine_facts(),
                            );
                        }
                        daemon.reload(machine.clone(), config.agent_ttl);
                    }
                    self.config_check(config, daemon.conditions())().await;
                }
                Signal::DumpState => {
                    // fleet 1.0 prints to standard output as well
                    tracing::info!("Dumping server state");
                    _ = writeln!(std::io::stdout(), "{}", daemon.dump_state());
                }
            }
        }
    }

    /// Reads the configuration again, and describes the machine with it. An invalid configuration
    /// changes nothing.
    fn reload(&self, config: &mut Config) -> Option<Machine> {
        // the text of fleet 1.0, which operators' alerts look for
        tracing::info!("Reloading configuration");
        match self.read_config() {
            Ok((machine, loaded)) => {
                loaded.log_warnings();
                self.log_level.set(loaded.config.verbosity);
                config.apply_reloadable(&loaded.config);
                Some(machine)
            }
            Err(error) => {
                tracing::error!("invalid configuration, keeping the previous one: {error:#}");
                None
            }
        }
    }

    fn read_config(&self) -> anyhow::Result<(Machine, LoadedConfig)> {
        let mut loaded = config::load(self.config_file.as_deref(), std::env::vars())?;
        Paths::resolve(&mut loaded.config, paths::from_environment)?;
        Ok((self.describe_machine(&loaded.config)?, loaded))
    }

    fn describe_machine(&self, config: &Config) -> anyhow::Result<Machine> {
        let machine = self
            .paths
            .machine_facts()
            .describe(&config.public_ip, config.metadata.clone())?;
        let witness = config.witness;
        let zone = config
            .metadata
            .get(&config.store_zone_key)
            .cloned()
            .unwrap_or_default();
        Ok(Machine {
            witness,
            zone,
            ..machine
        })
    }
}

/// Describes the cluster that gave this machine its certificate.
fn cluster_parts(
    config: &Config,
    machine: &MachineId,
    registry: &Registry,
    store: Option<&EmbeddedStore>,
    member: &ThisMember,
) -> ClusterParts {
    let (records, etcd_servers) = match store {
        Some(_) => (registry.hidden_identity_records(), Vec::new()),
        None => (registry.identity_records(), config.etcd_servers.clone()),
    };
    ClusterParts {
        cluster: ClusterHandle {
            machine: machine.clone(),
            identity: member.identity.clone(),
            access_list: member.access_list.clone(),
            connector: member.connector.clone(),
            records,
            store: store.map(|store| Arc::new(store.control()) as _),
            etcd_servers,
        },
        port: member.port.clone(),
        directory: member.directory.clone(),
        address: member.own_address.subscribe(),
    }
}

/// Waits until the machine-id is no longer `id`. Operators change it when two machines have the
/// same one.
async fn machine_id_changed(id: &MachineId) {
    let facts = MachineFacts::default();
    while !facts.machine_id().is_ok_and(|current| current != *id) {
        sleep(MACHINE_ID_CHECK_INTERVAL).await;
    }
}

/// Lets the boot continue if the cluster has replaced its CA without this machine: only an operator can
/// return it.
async fn ready_if_left_out(identity: Arc<CurrentIdentity>) {
    identity.met_later_authority().await;
    notify::ready();
}

/// Waits until a member has told this machine that it is a clone. fleetd must restart then, to
/// stay out.
async fn found_original(member: Option<&ThisMember>) {
    match member {
        Some(member) => member.connector.instances().found_original().await,
        None => std::future::pending().await,
    }
    tracing::error!("this machine is a copy of a member: stopping its units and restarting");
}

/// Waits until the embedded store cannot be used any more. Never returns without one.
async fn store_end(store: Option<&EmbeddedStore>) -> StoreError {
    match store {
        Some(store) => store.ended().await,
        None => std::future::pending().await,
    }
}
