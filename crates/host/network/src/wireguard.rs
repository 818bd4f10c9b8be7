//! Configures WireGuard with wg(8), which speaks to both the kernel and wireguard-go.

use std::io::{self, Write};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;

use model::network::INTERFACE;
use network_plan::{Mesh, Tunnel, TunnelChange, Tunnels};
use os::command;
use os::program::Run;

use crate::COMMAND_TIMEOUT;

/// Keeps the mapping of a NAT open, even while no probes are sent.
const KEEPALIVE_SECONDS: &str = "15";

/// Gives the interface its key and its port, and returns its peers.
pub(crate) async fn open(mesh: &Mesh, key: &Path) -> io::Result<Tunnels> {
    os::program::find("wg")
        .map_err(|it| io::Error::other(format!("{it}; install wireguard-tools")))?;
    let dump = command!("wg", "show", INTERFACE, "dump")
        .run(COMMAND_TIMEOUT)
        .await?;
    let mut lines = dump.lines().map(|line| Vec::from_iter(line.split('\t')));
    let (device, port) = (lines.next().unwrap_or_default(), mesh.port.to_string());
    // the first line describes the interface: private key, public key, port
    let (public_key, listen_port) = (device.get(1), device.get(2));
    if listen_port != Some(&port.as_str()) {
        // wireguard-go may accept a port that is in use, and then stay down
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, mesh.port))
            .map_err(|error| io::Error::other(format!("cannot open UDP port {port}: {error}")))?;
        command!("wg", "set", INTERFACE, "listen-port", port)
            .run(COMMAND_TIMEOUT)
            .await?;
    }
    if public_key != Some(&mesh.own.key.as_str()) {
        // Ubuntu's AppArmor profile lets wg open only the files in /etc/wireguard
        let (input, mut writer) = io::pipe()?;
        writer.write_all(&std::fs::read(key)?)?;
        drop(writer);
        command!("wg", "set", INTERFACE, "private-key", "/dev/stdin")
            .stdin(input)
            .run(COMMAND_TIMEOUT)
            .await?;
    }
    Ok(lines.filter_map(|fields| parse_peer(&fields)).collect())
}

/// Changes some peers. The sessions of all peers continue.
pub(crate) async fn apply(mesh: &Mesh, changes: &[TunnelChange]) -> io::Result<()> {
    let mut wg = command!("wg", "set", INTERFACE);
    for change in changes {
        match change {
            TunnelChange::Remove(key) => _ = wg.args(["peer", key, "remove"]),
            TunnelChange::Set(key, tunnel) => {
                let addresses = Vec::from_iter(tunnel.addresses.iter().map(ToString::to_string));
                wg.args(["peer", key, "allowed-ips", &addresses.join(",")]);
                if let Some(endpoint) = tunnel.endpoint {
                    wg.args(["endpoint", &endpoint.to_string()]);
                }
                if mesh.own.behind_nat {
                    wg.args(["persistent-keepalive", KEEPALIVE_SECONDS]);
                }
            }
        }
    }
    wg.run(COMMAND_TIMEOUT).await.map(drop)
}

fn parse_peer(fields: &[&str]) -> Option<(String, Tunnel)> {
    let [key, _, endpoint, addresses, ..] = fields else {
        return None;
    };
    let addresses = addresses
        .split(',')
        .filter_map(|it| it.split('/').next()?.parse().ok());
    let tunnel = Tunnel {
        endpoint: endpoint.parse().ok(),
        addresses: addresses.collect(),
    };
    Some(((*key).to_owned(), tunnel))
}
