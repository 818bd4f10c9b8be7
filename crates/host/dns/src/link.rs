//! Connects the machine to the relay's network namespace.
//!
//! A resolv.conf cannot name a port, and a socket on port 53 of any address keeps other DNS servers
//! from listening on all addresses. The sockets of the relay are therefore in a network namespace of
//! their own, at the far end of a veth pair. Its process runs in the machine's.
//!
//! The relay is the name server of units: it answers for the cluster's names, and passes other
//! queries to the machine's name servers.
//!
//! The *resolver* is the fallback: a name server on the loopback interface, which containers cannot
//! reach. A *view* is the resolv.conf and the relay's settings for a group of units.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use model::names::{RELAY_INTERFACE, RESOLVER_SOCKET};
use os::command;
use os::program::Run;

use crate::view::{NETWORK, PREFIX, RelayAddress};
use crate::{NameFiles, Transport, forward};

/// Both ends have this hardware address, and so need no ARP, which settings of the machine could block.
const HARDWARE_ADDRESS: &str = "02:00:a9:fe:98:00";

/// A header without a question is the shortest query that gets a reply.
const HEADER_SIZE: usize = 12;

/// The address that the interface gets if the machine has no IPv4 address to send queries from.
const SOURCE: &str = "169.254.0.154/32";

/// As long as the service of the link may take to start.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The options of the relay's socket unit that create the veth pair. Its commands run in the
/// relay's namespace, and `netns 1` puts the other end into that of PID 1, the machine's.
///
/// All commands share one `ExecStartPre=`: after a daemon-reload, a socket that is starting repeats
/// every such option except the first.
pub(crate) fn socket_options() -> String {
    format!(
        "PrivateNetwork=yes\n\
         ExecStartPre=sh -ec 'ip link add machine address {HARDWARE_ADDRESS} type veth \
         peer name {RELAY_INTERFACE} address {HARDWARE_ADDRESS} netns 1; \
         ip link set machine arp off up; \
         ip route add local {NETWORK}/{PREFIX} dev lo; \
         ip route add default dev machine'\n\
         ExecStopPost=-ip link delete machine\n"
    )
}

/// Leads the units to the relay if it answers, and otherwise to the resolver on the loopback interface.
///
/// # Errors
/// The files of the views cannot be written.
#[boxed::future]
pub async fn connect_relay(files: &NameFiles) -> io::Result<()> {
    let reached = reach_relay().await;
    if let Err(error) = &reached {
        // the prefix is the priority in the journal
        eprintln!(
            "<4>cannot reach the relay at {RELAY_INTERFACE}: {error}; services use {RESOLVER_SOCKET}, \
             containers lack the cluster's names, and units in namespaces resolve no name"
        );
        if let Err(error) = run(&format!("systemctl start {RESOLVER_SOCKET}")).await {
            eprintln!("<4>{error}");
        }
    }
    files.set_link_up(reached.is_ok())
}

/// Makes the units stop using the relay, except those in a namespace such as `staging`.
///
/// # Errors
/// The files of the views cannot be written.
pub fn disconnect_relay(files: &NameFiles) -> io::Result<()> {
    files.set_link_up(false)
}

/// Sets up the machine's end of the veth pair, and sends a test query. The interface gets an
/// address only if needed, because programs that list the machine's addresses would find it.
async fn reach_relay() -> io::Result<()> {
    // this fails without IPv6
    let _ = run(&format!("ip link set {RELAY_INTERFACE} addrgenmode none")).await;
    run(&format!("ip link set {RELAY_INTERFACE} arp off up")).await?;
    run(&format!(
        "ip route replace {NETWORK}/{PREFIX} dev {RELAY_INTERFACE}"
    ))
    .await?;
    let relay = SocketAddr::from((RelayAddress { view: 0, server: 0 }.ip(), 53));
    if !source_for(relay).is_ok_and(|ip| !ip.is_unspecified() && !ip.is_loopback()) {
        run(&format!(
            "ip address replace {SOURCE} scope site dev {RELAY_INTERFACE}"
        ))
        .await?;
    }
    match forward(&[0; HEADER_SIZE], Transport::Udp(relay.ip()), &[relay]).await {
        Ok(_) => Ok(()),
        Err(error) => Err(io::Error::other(format!(
            "{error}; the firewall must permit port 53 on that interface"
        ))),
    }
}

/// Returns the address from which this machine sends to another one. This sends nothing.
pub(crate) fn source_for(destination: SocketAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(destination)?;
    Ok(socket.local_addr()?.ip())
}

async fn run(line: &str) -> io::Result<String> {
    let mut words = line.split(' ');
    let mut command = command!(words.next().unwrap_or_default());
    let result = command.args(words).run(COMMAND_TIMEOUT).await;
    result.map_err(|error| io::Error::other(format!("\"{line}\" failed: {error}")))
}
