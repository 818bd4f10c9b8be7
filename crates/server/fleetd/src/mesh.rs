//! Describes the cluster's network to the service that sets it up.
//!
//! That description is the mesh: a file with this machine's WireGuard peers. It is derived only
//! from the access list, which has the cluster's members and is saved on each machine's disk. It
//! cannot come from the store, because a machine behind NAT needs the network to reach the store.

use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use agent::Directories;
use identity::NetworkKey;
use members::{ThisMember, host_and_port, is_left_out};
use model::MachineId;
use model::network::{Network, Peer};
use network::NetworkFiles;
use network_plan::{Mesh, Remote};
use records::AccessList;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// The time after which a failed change is repeated, and the names of members are resolved again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Sets the network up or removes it, and then follows the access list until the result is dropped.
pub(crate) async fn follow(
    directories: &Directories,
    machine: &MachineId,
    member: Option<&ThisMember>,
) -> Option<AbortOnDropHandle<Infallible>> {
    let Some(member) = member else {
        disconnect(directories.network).await;
        return None;
    };
    let mut writer = MeshWriter {
        files: directories.network?,
        receipts: directories.receipts.clone(),
        machine: machine.clone(),
        port: member.port.number(),
        certificate_key: member.identity.get().key.clone(),
        is_installed: false,
    };
    let mut lists = member.access_list.subscribe();
    log_failure(writer.write(&member.access_list.to_saved()).await);
    let access_list = member.access_list.clone();
    Some(AbortOnDropHandle::new(os::task::spawn(async move {
        loop {
            _ = timeout(REPEAT_INTERVAL, lists.changed()).await;
            log_failure(writer.write(&access_list.to_saved()).await);
        }
    })))
}

/// Removes the tunnels and the front from a machine that is no member. Its units may still run, so their
/// ports stay closed.
pub(crate) async fn disconnect(files: Option<NetworkFiles>) {
    let Some(files) = files else { return };
    if let Ok(Some(mut mesh)) = files.mesh().read() {
        mesh.others.clear();
        log_failure(files.mesh().write(&mesh));
    }
    front::uninstall().await;
}

/// Returns this machine's mesh if it is newer than the network in `list`, which means that the
/// records have lost the network.
///
/// A machine that has joined a cluster again follows that cluster, and gets `None`. It has a new
/// key, and `list` has other members. A machine with a new key that is the only member has founded
/// the cluster instead: it keeps its units, and therefore its network.
pub(crate) fn lost_network(
    files: NetworkFiles,
    list: &AccessList,
    certificate_key: &str,
) -> Option<Mesh> {
    let mesh = files.mesh().read().ok()??;
    let has_rejoined = || {
        let key = NetworkKey::load_or_derive(files.key(), certificate_key);
        list.members.len() > 1 && key.is_ok_and(|key| key.public() != mesh.own.key)
    };
    (mesh.is_newer_than(list.network, list.network_changed) && !has_rejoined()).then_some(mesh)
}

fn log_failure(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::error!(%error, "cannot change this machine's part of the network");
    }
}

struct MeshWriter {
    files: NetworkFiles,
    machine: MachineId,
    receipts: PathBuf,
    port: u16,
    certificate_key: String,
    is_installed: bool,
}

impl MeshWriter {
    /// Writes the mesh and installs the service, or removes both if the network was disabled. A
    /// list that lacks this machine removes nothing: the records may be lost, while the units run.
    async fn write(&mut self, list: &AccessList) -> io::Result<()> {
        let files = self.files;
        let recorded = list.network.zip(list.peer(&self.machine));
        let is_disabled = list.network.is_none() && list.members.contains_key(&self.machine);
        let mesh = if let Some(kept) = lost_network(files, list, &self.certificate_key) {
            kept
        } else if let Some((network, own)) = recorded {
            self.mesh(list, network, own).await
        } else if is_disabled {
            self.is_installed = false;
            return network::uninstall(files).await;
        } else {
            return Ok(());
        };
        NetworkKey::load_or_derive(files.key(), &self.certificate_key).map_err(io::Error::other)?;
        files.receipts().write(&self.receipts)?;
        os::task::spawn_blocking(move || files.mesh().write(&mesh)).await??;
        if !self.is_installed {
            network::install(files).await?;
            self.is_installed = true;
        }
        Ok(())
    }

    /// Derives the mesh from the access list. A member that has no WireGuard key yet is *awaited*.
    /// A member whose name cannot be resolved keeps its endpoint from the previous mesh.
    async fn mesh(&self, list: &AccessList, network: Network, own: &Peer) -> Mesh {
        let previous = self.files.mesh().read().ok().flatten();
        let unchanged = previous.as_ref().filter(|mesh| mesh.network == network);
        let mut mesh = Mesh {
            network,
            changed: list
                .network_changed
                .max(unchanged.and_then(|mesh| mesh.changed)),
            own: own.clone(),
            port: self.port,
            others: Default::default(),
            awaited: Vec::new(),
        };
        for (id, member) in &list.members {
            let is_revoked = list
                .ca_replacement
                .as_ref()
                .is_some_and(|replacement| is_left_out(member, replacement));
            if is_revoked || *id == self.machine {
                continue;
            }
            let Some(peer) = list.peer(id).cloned() else {
                mesh.awaited.push(id.clone());
                continue;
            };
            let found = timeout(LOOKUP_TIMEOUT, lookup_host(host_and_port(member))).await;
            let endpoint = found.ok().and_then(|addresses| addresses.ok()?.next());
            let endpoint = endpoint.or_else(|| previous.as_ref()?.others.get(id)?.endpoint);
            let endpoint = endpoint.filter(|_| !peer.behind_nat);
            // the tunnel must not roam away from an address that `fleetctl cluster prefer` has
            // chosen
            let pinned = member
                .preferred_network
                .zip(endpoint)
                .is_some_and(|(preferred, at)| preferred.contains(at.ip()));
            mesh.others.insert(
                id.clone(),
                Remote {
                    peer,
                    endpoint,
                    pinned,
                },
            );
        }
        mesh
    }
}
