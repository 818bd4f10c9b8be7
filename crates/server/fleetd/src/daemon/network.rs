//! Exchanges with the records what the cluster's network needs: this machine's key and state, the
//! claims of addresses, and the network itself if the records have lost it.
//!
//! A new network begins with a trial, and becomes active when all machines reach each other. The
//! mesh is this machine's own description of the network, in a file.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use agent::Agent;
use identity::NetworkKey;
use members::ClusterHandle;
use model::network::{Network, NetworkState};
use network::NetworkFiles;
use network_plan::Mesh;
use records::{AccessList, RecordKind, Registry};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How often the registrations are read during the trial, and while no member answers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// This machine as a part of the network.
pub(super) struct NetworkMember {
    pub(super) files: NetworkFiles,
    pub(super) cluster: ClusterHandle,
    pub(super) registry: Registry,
    pub(super) agent: Arc<Agent>,
    /// What the machine registers.
    pub(super) state: watch::Sender<Option<NetworkState>>,
}

impl NetworkMember {
    /// Runs all exchanges while the cluster has a network. Without one, it only waits for the
    /// access list to change.
    pub(super) async fn run(self: Arc<Self>) -> io::Result<()> {
        let mut list = self.cluster.access_list.subscribe();
        loop {
            _ = list
                .wait_for(|list| list.network.is_some() || self.state.borrow().is_some())
                .await;
            tokio::select! {
                ended = self.publish_state() => ended?,
                failed = self.publish_key() => failed?,
                never = self.keep_record() => match never {},
                failed = self.follow_holders() => failed?,
            }
        }
    }

    /// Writes this machine's WireGuard key to its member record whenever that lacks it.
    async fn publish_key(&self) -> io::Result<()> {
        let ClusterHandle {
            machine,
            identity,
            records,
            access_list,
            ..
        } = &self.cluster;
        let key = NetworkKey::load_or_derive(self.files.key(), &identity.get().key);
        let (key, mut list) = (
            key.map_err(io::Error::other)?.public(),
            access_list.subscribe(),
        );
        loop {
            _ = list
                .wait_for(|list| {
                    list.network.is_some()
                        && list.peer(machine).is_none_or(|peer| peer.key != key)
                        && self.lost_network(list).is_none()
                })
                .await;
            // a peer that is already recorded as behind NAT stays so
            let behind_nat = false;
            match records
                .add_peer(&self.registry, machine, &key, behind_nat)
                .await
            {
                Ok(_) => _ = list.changed().await,
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns this machine's mesh if the machine is a member and `list` has lost the network.
    fn lost_network(&self, list: &AccessList) -> Option<Mesh> {
        list.members.get(&self.cluster.machine)?;
        crate::mesh::lost_network(self.files, list, &self.cluster.identity.get().key)
    }

    /// Restores the network's record from the mesh whenever the records have lost it.
    async fn keep_record(&self) -> Infallible {
        let mut lists = self.cluster.access_list.subscribe();
        loop {
            _ = lists
                .wait_for(|list| self.lost_network(list).is_some())
                .await;
            if let Err(error) = self.restore_record().await {
                tracing::debug!(%error, "cannot restore the record of the network");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn restore_record(&self) -> Result<(), records::Error> {
        let records = &self.cluster.records;
        let list = records.read_access_list().await?;
        let Some(mesh) = self.lost_network(&list) else {
            return Ok(());
        };
        tracing::warn!("the records have lost the network: writing it again, ports stay closed");
        let mut peers = BTreeMap::from_iter(
            mesh.others
                .into_iter()
                .map(|(id, remote)| (id, remote.peer)),
        );
        peers.insert(self.cluster.machine.clone(), mesh.own);
        records
            .restore_network(&list, mesh.network, mesh.changed, &peers)
            .await
    }

    /// Tells the network's service which machine has claimed each address.
    async fn follow_holders(&self) -> io::Result<()> {
        let mut claims = self.registry.watch_holders();
        loop {
            self.files.holders().write(claims.changed().await)?;
        }
    }

    /// Passes the state of the network's service on to this machine's registration, and tries to
    /// end the trial. Returns when the network has been removed from this machine.
    async fn publish_state(&self) -> io::Result<()> {
        let (watch, list) = (self.files.watch()?, self.cluster.access_list.subscribe());
        let mut has_closed_ports = false;
        loop {
            let (network, mut state) = (list.borrow().network, self.files.state());
            if let Some(state) = &mut state {
                if !has_closed_ports || !self.files.ports().exists() {
                    // the service reports its own failures
                    _ = self.agent.close_ports().await;
                    has_closed_ports = true;
                }
                if state.problem.is_empty() && self.is_cut_off(state).await {
                    state.problem = "no other machine answers; allow UDP on the cluster's port, and ICMP on fleet0".to_owned();
                }
            }
            if *self.state.borrow() != state {
                self.state.send_replace(state.clone());
            }
            match network {
                None if state.is_none() => return Ok(()),
                Some(network) if !network.active => _ = self.end_trial(network).await,
                _ => {}
            }
            let is_settled = network.is_some_and(|network| network.active)
                && state.is_some_and(|state| state.unreachable.is_empty());
            let pause = if is_settled {
                Duration::MAX
            } else {
                POLL_INTERVAL
            };
            timeout(pause, watch.changed()).await.unwrap_or(Ok(()))?;
        }
    }

    /// Whether this machine is the cause of its broken tunnels: it reaches no peer, while two other
    /// machines reach each other. With fewer than two peers, that cannot be told.
    async fn is_cut_off(&self, state: &NetworkState) -> bool {
        // a few machines are evidence enough, in a cluster of any size
        const SAMPLE: usize = 16;
        let mesh = self.files.mesh().read().ok().flatten();
        let reaches_a_peer =
            |mesh: Mesh| mesh.others.keys().any(|id| !state.unreachable.contains(id));
        if state.unreachable.len() < 2 || mesh.is_none_or(reaches_a_peer) {
            return false;
        }
        let mut cluster = model::Cluster::default();
        for machine in self
            .registry
            .first_machines(SAMPLE)
            .await
            .unwrap_or_default()
        {
            cluster.machines.insert(machine.id.clone(), machine);
        }
        cluster.is_cut_off(&self.cluster.machine, &state.unreachable)
    }

    /// Activates the network if all machines reach each other. Any machine may do that.
    async fn end_trial(&self, network: Network) -> Result<(), records::Error> {
        if self
            .registry
            .snapshot(&[RecordKind::Machines])
            .await?
            .is_fully_connected()
        {
            self.cluster.records.activate_network(network).await?;
        }
        Ok(())
    }
}
