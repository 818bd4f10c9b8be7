//! Connects a starting fleetd to the cluster's records.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use members::{StoreServices, ThisMember};
use model::Machine;
use records::Registry;
use tokio_util::task::AbortOnDropHandle;

use super::Process;
use crate::config::Config;
use crate::embedded_store::{EmbeddedStore, Members, cluster_options};
use crate::{mesh, own_services, registry_connection};

/// Before this machine votes, it waits up to this long to hear whether the cluster was recovered
/// without it. After a power failure, the other members are still booting, too.
const BOOT_PATIENCE: Duration = Duration::from_secs(10);
/// The same wait after a restart of fleetd, when running units need the records soon.
const RESTART_PATIENCE: Duration = Duration::from_secs(2);

/// The connection to the registry, and the tasks that begin with it.
pub(super) struct Connection {
    pub(super) registry: Registry,
    pub(super) store: Option<EmbeddedStore>,
    /// Renews the lease of the previous fleetd while this one starts.
    pub(super) early_renewal: AbortOnDropHandle<()>,
    pub(super) _mesh: Option<AbortOnDropHandle<Infallible>>,
}

impl Process {
    /// Joins the network, connects to the records, and renews the lease of the previous fleetd.
    #[boxed::future]
    pub(super) async fn connect(
        &self,
        config: &Config,
        machine: &Machine,
        member: Option<&ThisMember>,
        embedded_store: bool,
    ) -> anyhow::Result<Connection> {
        let mesh = async {
            own_services::upgrade(config, &self.paths).await;
            mesh::follow(&self.paths.directories, &machine.id, member).await
        };
        let mut mesh = pin!(maybe_done(mesh));
        // After a boot, the store may need the network, so the mesh comes first. After a restart
        // the network is up already, and both run at once: the lease could expire while systemd is
        // busy.
        if self.is_first_start() {
            mesh.as_mut().await;
        }
        let connect = async {
            let store = if embedded_store {
                Some(self.start_store(config, machine, member).await?)
            } else {
                None
            };
            let registry = registry_connection::connect(config, store.as_ref()).await?;
            if store.as_ref().is_some_and(EmbeddedStore::is_only_machine) {
                // ignore a failure: the machine then waits for that lease when it joins
                _ = registry.end_earlier_boot(machine).await;
            }
            let early_renewal = self.begin_early_renewal(&registry, machine);
            anyhow::Ok((early_renewal, registry, store))
        };
        let ((early_renewal, registry, store), ()) =
            tokio::try_join!(connect, mesh.as_mut().map(Ok))?;
        Ok(Connection {
            registry,
            store,
            early_renewal,
            _mesh: mesh.take_output().flatten(),
        })
    }

    /// Opens the store. With an identity, it replicates the records with the other members.
    async fn start_store(
        &self,
        config: &Config,
        machine: &Machine,
        member: Option<&ThisMember>,
    ) -> anyhow::Result<EmbeddedStore> {
        let members = Members(member.map(|member| member.access_list.clone()));
        let cluster = member.map(|member| {
            let patience = if self.is_first_start() && !members.is_only_machine() {
                BOOT_PATIENCE
            } else {
                RESTART_PATIENCE
            };
            cluster_options(member, &machine.id, config.store_voters, patience)
        });
        let socket = &self.paths.store_socket;
        let embedded_store =
            EmbeddedStore::start(config, &machine.id, socket, cluster, members).await?;
        if let Some(member) = member {
            let store = embedded_store.store();
            member.port.serve_store(StoreServices {
                etcd: store.public_service(),
                all_keys: store.service(),
                peers: store.peer_service(),
            });
            embedded_store.follow_addresses(member, &machine.id);
            embedded_store.back_up_new_authorities(member.access_list.subscribe());
        }
        Ok(embedded_store)
    }
}
