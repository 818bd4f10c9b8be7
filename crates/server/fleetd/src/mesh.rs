//! Describes the cluster's network to the service that sets it up.
//!
//! The access list is the only source, because the store of a machine behind NAT needs the network.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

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
    files: Option<NetworkFiles>,
    machine: &MachineId,
    member: Option<&ThisMember>,
) -> Option<AbortOnDropHandle<Infallible>> {
    let Some(member) = member else {
        remove(files).await;
        return None;
    };
    let mut writer = MeshWriter {
        files: files?,
        machine: machine.clone(),
        port: member.port.number(),
        certificate_key: member.identity.get().key.clone(),
        is_installed: false,
    };
    let mut lists = member.access_list.subscribe();
    log_failure(writer.write(&member.access_list.to_saved()).await);
    let access_list = member.access_list.clone();
    Some(AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            _ = timeout(REPEAT_INTERVAL, lists.changed()).await;
            log_failure(writer.write(&access_list.to_saved()).await);
        }
    })))
}

/// Removes the network and the front from a machine that is no member.
pub(crate) async fn remove(files: Option<NetworkFiles>) {
    if let Some(files) = files {
        log_failure(network::uninstall(files).await);
        front::uninstall().await;
    }
}

fn log_failure(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::error!(%error, "cannot change this machine's part of the network");
    }
}

struct MeshWriter {
    files: NetworkFiles,
    machine: MachineId,
    port: u16,
    certificate_key: String,
    is_installed: bool,
}

impl MeshWriter {
    /// A list without this machine changes nothing: the records may be lost, while the units run.
    async fn write(&mut self, list: &AccessList) -> io::Result<()> {
        let files = self.files;
        if list.network.is_none() && list.members.contains_key(&self.machine) {
            self.is_installed = false;
            return network::uninstall(files).await;
        }
        let Some((network, own)) = list.network.zip(list.peer(&self.machine)) else {
            return Ok(());
        };
        NetworkKey::load_or_derive(files.key(), &self.certificate_key).map_err(io::Error::other)?;
        let mesh = self.mesh(list, network, own).await;
        tokio::task::spawn_blocking(move || files.mesh().write(&mesh)).await??;
        if !self.is_installed {
            network::install(files).await?;
            self.is_installed = true;
        }
        Ok(())
    }

    async fn mesh(&self, list: &AccessList, network: Network, own: &Peer) -> Mesh {
        let previous = self.files.mesh().read().ok().flatten();
        let mut mesh = Mesh {
            network,
            own: own.clone(),
            port: self.port,
            others: Default::default(),
            awaited: Vec::new(),
        };
        for (id, member) in &list.members {
            let is_revoked = list
                .ca_replacement
                .as_ref()
                .is_some_and(|it| is_left_out(member, it));
            if is_revoked || *id == self.machine {
                continue;
            }
            let Some(peer) = list.peer(id).cloned() else {
                mesh.awaited.push(id.clone());
                continue;
            };
            let found = timeout(LOOKUP_TIMEOUT, lookup_host(host_and_port(member))).await;
            let endpoint = found.ok().and_then(|it| it.ok()?.next());
            let endpoint = endpoint.or_else(|| previous.as_ref()?.others.get(id)?.endpoint);
            let endpoint = endpoint.filter(|_| !peer.behind_nat);
            mesh.others.insert(id.clone(), Remote { peer, endpoint });
        }
        mesh
    }
}
