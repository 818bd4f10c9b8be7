//! Reads the machine's resolv.conf(5), and derives that of services from it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};

use nix::net::if_::if_nametoindex;

use crate::RESOLVER_ADDRESS;

/// The machine's file.
pub(crate) const PATH: &str = "/etc/resolv.conf";

/// The C library ignores further servers.
pub(crate) const MAX_SERVERS: usize = 3;

/// Returns the servers that the machine asks, without the cluster's resolver.
pub fn name_servers(content: &[u8]) -> Vec<SocketAddr> {
    let text = String::from_utf8_lossy(content);
    let addresses = text
        .lines()
        .filter_map(name_server)
        .filter_map(parse_address);
    let mut servers: Vec<SocketAddr> = addresses.take(MAX_SERVERS).collect();
    if servers.is_empty() {
        servers.push((Ipv4Addr::LOCALHOST, 53).into());
    }
    servers.retain(|server| *server != RESOLVER_ADDRESS);
    servers
}

/// Returns the file with other servers in place of the machine's. Search domains and options stay.
///
/// The machine's servers are no fallback: musl asks all servers at once, and would accept that they
/// do not know a name of the cluster.
pub fn with_servers(content: &[u8], servers: &[IpAddr]) -> String {
    let text = String::from_utf8_lossy(content);
    let is_kept = |line: &&str| name_server(line).is_none() && !line.starts_with(['#', ';']);
    let kept = text.lines().filter(is_kept).filter(|line| !line.is_empty());
    let header = format!(
        "# Written by fleetd for services that use the cluster's names.\n\
         # These servers pass other names to those in the machine's {PATH}.\n"
    );
    let header = (servers.iter()).fold(header, |file, ip| format!("{file}nameserver {ip}\n"));
    kept.fold(header, |file, line| file + line + "\n")
}

fn name_server(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace();
    words.next().filter(|word| *word == "nameserver")?;
    words.next()?.split(['#', ';']).next()
}

/// Parses an IP address. One of IPv6 may name its interface, as in `fe80::1%eth0`.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let Some((ip, interface)) = text.split_once('%') else {
        return Some((text.parse::<IpAddr>().ok()?, 53).into());
    };
    let index = interface
        .parse()
        .or_else(|_| if_nametoindex(interface))
        .ok()?;
    Some(SocketAddrV6::new(ip.parse().ok()?, 53, 0, index).into())
}
