//! This machine's part of `fleetctl cluster check`: a port that others try, and its own attempts.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use api_types::v2::LinkState;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use model::requirements::AUTO_PORT_RANGE;
use path_check::{Attempts, Firewall, Outcomes, TestPort};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::ClusterHandle;
use super::link_test::LARGE_BYTES;
use super::port::listen_on_all;

/// How long the port stays open.
const LIFETIME: Duration = Duration::from_secs(20);
/// Maximum time for a connection, and for each answer.
const LIMIT: Duration = Duration::from_millis(2_500);
/// Maximum number of connections in each direction.
const CONNECTIONS: usize = 512;

/// Opens a port that a unit could get. For some seconds, it sends back what it receives.
///
/// # Errors
/// No port is free.
pub fn open_test_port() -> io::Result<TestPort> {
    let free = AUTO_PORT_RANGE
        .rev()
        .find_map(|it| Some((it, listen_on_all(it).ok()?)));
    let (number, listener) = free.ok_or(ErrorKind::AddrInUse)?;
    os::task::spawn(timeout(LIFETIME, echo(listener)));
    Ok(TestPort {
        number,
        firewall: firewall(),
    })
}

async fn echo(listener: TcpListener) {
    let clients = stream::poll_fn(|context| listener.poll_accept(context).map(Result::ok));
    let answer = |(mut client, _): (TcpStream, _)| async move {
        let (reader, mut writer) = client.split();
        // the client reports a failure
        _ = tokio::io::copy(&mut reader.take(2 * LARGE_BYTES as u64), &mut writer).await;
    };
    clients.for_each_concurrent(CONNECTIONS, answer).await;
}

fn firewall() -> Firewall {
    let is_active =
        |name| Path::new(&format!("/run/systemd/units/invocation:{name}.service")).is_symlink();
    let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
    if ufw.lines().any(|line| line == "ENABLED=yes") {
        Firewall::Ufw
    } else if is_active("firewalld") {
        Firewall::Firewalld
    } else if is_active("nftables") {
        Firewall::Nftables
    } else {
        Firewall::Unknown
    }
}

impl ClusterHandle {
    /// Makes the connections of a check.
    #[boxed::future]
    pub async fn try_paths(&self, attempts: Attempts) -> Outcomes {
        let links = join_all(attempts.members.iter().map(|id| self.test_link(id)));
        let echoes = attempts.echoes.into_iter().map(|it| (it, true));
        let ports = echoes.chain(attempts.ports.into_iter().map(|it| (it, false)));
        let ports = stream::iter(ports)
            .map(|(port, echoes)| async move { (port, try_port(port, echoes).await) });
        let (links, ports) = tokio::join!(links, ports.buffer_unordered(CONNECTIONS).collect());
        let found = self.connector.addresses().last_seen().into_iter();
        let found = found.map(|(id, address)| (id.to_string(), address));
        Outcomes {
            members: links
                .into_iter()
                .flatten()
                .map(|it| (it.machine_id, it.state))
                .collect(),
            found: found
                .filter(|(id, _)| attempts.members.contains(id))
                .collect(),
            ports,
        }
    }
}

/// Connects to a port. If it `echoes`, as a test port does, also checks that a small and a large
/// message come back.
async fn try_port(port: SocketAddr, echoes: bool) -> LinkState {
    let mut stream = match timeout(LIMIT, TcpStream::connect(port)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            return LinkState::Refused;
        }
        _ => return LinkState::Unreachable,
    };
    if echoes && exchange(&mut stream, 1).await.is_err() {
        LinkState::NoAnswer
    } else if echoes && exchange(&mut stream, LARGE_BYTES).await.is_err() {
        LinkState::LargePacketsLost
    } else {
        LinkState::Works
    }
}

async fn exchange(stream: &mut TcpStream, length: usize) -> io::Result<usize> {
    let mut bytes = vec![0; length];
    timeout(LIMIT, stream.write_all(&bytes)).await??;
    timeout(LIMIT, stream.read_exact(&mut bytes)).await?
}
