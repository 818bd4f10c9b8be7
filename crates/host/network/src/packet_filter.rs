//! Collects what the filter depends on, and keeps the kernel's tables as they are planned.
//!
//! The filter closes the private ports that units declare. In a *closed* network, it also closes
//! their undeclared ports. It then needs the *listeners*, the sockets with their owners, to keep
//! the ports of the machine's own programs open.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use model::own_service::FRONT;
use model::requirements::Exposure;
use network_plan::{Host, Mesh, filter};
use systemd::own_services;
use tokio::time::sleep;

use crate::bridges::bridges;
use crate::nftables::Tables;
use crate::{Listeners, NetworkFiles};

/// How often to look for new sockets, which the kernel does not announce. The filter then opens a
/// new port of the machine before a client repeats its first packet, which TCP does after a second.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// The inputs of the filter, and its tables in the kernel. An input that cannot be read keeps its
/// last value.
#[derive(Default)]
pub(crate) struct PacketFilter {
    pub(crate) tables: Tables,
    host: Host,
    ports: Exposure,
    /// The directory with a file for each unit of the cluster, which tells these from other
    /// services.
    receipts: Option<PathBuf>,
    listeners: Listeners,
    pub(crate) needs_listeners: bool,
}

impl PacketFilter {
    /// Loads the filter, and returns the ports from which it was made. If the scan for listeners
    /// fails, the filter is still loaded, and opens no port for the listeners that are unknown.
    pub(crate) async fn reconcile(
        &mut self,
        files: NetworkFiles,
        mesh: &Mesh,
        has_collision: bool,
    ) -> io::Result<Exposure> {
        if let Ok(Some(ports)) = files.ports().read() {
            self.ports = ports;
        }
        if let Ok(Some(receipts)) = files.receipts().read() {
            self.receipts = Some(receipts);
        }
        // A unit may declare a port as private on which the front listens. The filter keeps such a
        // port open, and needs the listeners to find it.
        let may_close_front = mesh.network.active
            && self.ports.private().next().is_some()
            && own_services::is_installed(FRONT);
        self.needs_listeners = mesh.network.closed || may_close_front;
        let scanned = if self.needs_listeners {
            self.scan().await
        } else {
            self.listeners = Listeners::default();
            Ok(())
        };
        if let Ok(bridges) = bridges() {
            self.host.bridges = bridges;
        }
        self.host.ssh_ports = ssh_ports();
        self.host.has_collision = has_collision;
        self.host.listeners = self.listeners.known();
        self.tables
            .ensure(filter(mesh, &self.ports, &self.host))
            .await?;
        // only a closed network requires a kernel that tells the owners of sockets
        if mesh.network.closed {
            scanned?;
        }
        Ok(self.ports.clone())
    }

    /// Waits until the machine has other sockets.
    pub(crate) async fn listeners_changed(&mut self) {
        while self.listeners.known() == self.host.listeners {
            sleep(SCAN_INTERVAL).await;
            // the next round reports a failure
            _ = self.scan().await;
        }
    }

    async fn scan(&mut self) -> io::Result<()> {
        let receipts = self
            .receipts
            .as_ref()
            .ok_or_else(|| io::Error::other("fleetd has not named its units; start it"))?;
        self.listeners.scan(receipts).await
    }
}

/// The ports in the configuration of the machine's SSH server; see sshd_config(5).
fn ssh_ports() -> BTreeSet<u16> {
    let drop_ins = os::file::entries("/etc/ssh/sshd_config.d").map(|it| it.path());
    let files = drop_ins.chain(["/etc/ssh/sshd_config".into()]);
    let texts = Vec::from_iter(files.filter_map(|it| fs::read_to_string(it).ok()));
    let port = |line: &str| {
        let mut words = line
            .split([' ', '\t', '=', '"'])
            .filter(|it| !it.is_empty());
        match words.next()?.to_ascii_lowercase().as_str() {
            "port" => words.next()?.parse().ok(),
            "listenaddress" => port_of_address(words.next()?),
            _ => None,
        }
    };
    texts
        .iter()
        .flat_map(|it| it.lines())
        .filter_map(port)
        .collect()
}

/// Returns the port in `host:22` or `[::1]:22`. The last part of `2001:db8::80` is not a port.
fn port_of_address(address: &str) -> Option<u16> {
    let (_, port) = address.split_once("]:").or(address.split_once(':'))?;
    port.parse().ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_ipv6_address_has_a_port_only_after_brackets() {
        let ports =
            ["host:22", "[::1]:2222", "2001:db8::80", "::1", "[::1]"].map(super::port_of_address);
        assert_eq!(ports, [Some(22), Some(2222), None, None, None]);
    }
}
