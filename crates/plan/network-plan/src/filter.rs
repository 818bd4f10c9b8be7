//! The chains of nftables that keep the network and the ports of units private.
//!
//! An `accept` ends only one chain, so these chains open nothing that another one closes.
//!
//! An *active* network closes the private ports that units declare. A *closed* network also closes
//! their undeclared ports.
//!
//! `has_collision` means that the machine has another use for the network's address range.

mod closed;

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::names::RELAY_INTERFACE;
use model::network::{INTERFACE, SSH_PORT};
use model::requirements::{Exposure, PortRange};

use crate::{Host, Mesh, Owner, Protocol};

/// The bridges of podman's networks. They are matched by name, so that the rules cover a bridge
/// that podman creates later.
const PODMAN_BRIDGES: [&str; 2] = ["podman*", "cni-podman*"];

/// The protocols with ports; 132 is SCTP.
const HAS_PORTS: &str = "meta l4proto { tcp, udp, 132 }";

/// The packets of TCP that do not begin a connection.
const CONTINUES_TCP: &str = "tcp flags & (syn | ack) != syn";

/// Returns the content of the table, in the syntax of nft(8).
pub fn filter(mesh: &Mesh, ports: &Exposure, host: &Host) -> String {
    let filter = Filter { mesh, ports, host };
    let mut chains = String::new();
    if mesh.network.is_closed() {
        chains += &closed::refusal();
        chains += &base_chain("input", filter.delivered());
    }
    chains += &base_chain("prerouting", filter.arriving());
    chains += &base_chain("forward", filter.forwarded());
    chains + &base_chain("postrouting", filter.leaving())
}

struct Filter<'a> {
    mesh: &'a Mesh,
    ports: &'a Exposure,
    host: &'a Host,
}

impl Filter<'_> {
    /// The rules for all arriving packets. From outside, they drop packets with the network's
    /// addresses, and packets to private ports.
    fn arriving(&self) -> Vec<String> {
        let (network, mut rules) = (self.mesh.network, self.admit_inside());
        if !self.host.has_collision {
            // accept a container's replies from a published port first, because its bridge may not
            // be among those of `admit_inside`
            rules.push("ct status dnat ct direction reply accept".to_owned());
            rules.push(format!("ip daddr {} drop", network.range));
            rules.push(format!("ip saddr {} drop", network.range));
        }
        let vital = self.vital_ports();
        let private = self.ports.private().filter(|port| !vital.contains(port));
        if network.active
            && let Some(private) = port_set(private)
        {
            rules.push("ct direction reply accept".to_owned());
            rules.extend(self.admit_members());
            rules.extend(self.admit_networks(Destination::Local));
            rules.extend(self.admit_front());
            // the ports of the hosts behind a machine that is a router stay open
            rules.push(format!(
                "{HAS_PORTS} th dport {private} fib daddr type != unicast drop"
            ));
        }
        rules
    }

    /// The rules for forwarded packets, which protect the containers.
    fn forwarded(&self) -> Vec<String> {
        let mut rules = self.admit_inside();
        if self.mesh.network.is_closed() {
            rules.extend(self.close_containers());
        }
        if self.mesh.network.active {
            // a neighbor could send packets straight to the address of a container
            rules.push("ct status dnat accept".to_owned());
            rules
                .extend(PODMAN_BRIDGES.map(|name| format!("oifname \"{name}\" ct state new drop")));
        }
        rules
    }

    /// The rules that keep packets for the network's addresses from leaving outside of the tunnel.
    fn leaving(&self) -> Vec<String> {
        let network = self.mesh.network;
        if !self.host.has_collision {
            return vec![
                // a machine that forwards between two members would otherwise tell them to talk
                // directly
                format!("oifname \"{INTERFACE}\" icmp type redirect drop"),
                format!(
                    "ip daddr {} oifname != {{ \"lo\", \"{INTERFACE}\" }} drop",
                    network.range
                ),
            ];
        }
        // the range collides with another network, so protect only the addresses of the members
        match set(self.mesh.others.values().map(|remote| remote.peer.address)) {
            Some(members) if network.active => vec![format!(
                "ip daddr {members} oifname != \"{INTERFACE}\" ct direction original drop"
            )],
            _ => Vec::new(),
        }
    }

    /// The ports without which an administrator or the cluster would be locked out.
    fn vital_ports(&self) -> BTreeSet<u16> {
        &self.host.ssh_ports | &[SSH_PORT, self.mesh.port].into()
    }

    /// Returns the rule that keeps the front's ports open. A unit may declare such a port as
    /// private. It then fails to bind the port, and must not close it for the front.
    fn admit_front(&self) -> Option<String> {
        let ports_of = |is_front: bool| {
            let sockets = self.host.listeners.iter().filter(|socket| {
                socket.protocol == Protocol::Tcp && (socket.owner == Owner::Front) == is_front
            });
            BTreeSet::from_iter(sockets.map(|socket| socket.address.port()))
        };
        // the ports on which the front listens, and no other program does
        let front = &ports_of(true) - &ports_of(false);
        let declared = port_set(self.ports.private().filter(|port| front.contains(port)))?;
        Some(format!("tcp dport {declared} accept"))
    }

    /// The rules that accept packets from the machine itself, its containers and the tunnel.
    fn admit_inside(&self) -> Vec<String> {
        let known = ["lo", INTERFACE, RELAY_INTERFACE, "docker0"]
            .into_iter()
            .chain(PODMAN_BRIDGES);
        let for_containers = true;
        let names = known.map(quoted).chain(self.bridges(for_containers));
        names.map(|name| format!("iifname {name} accept")).collect()
    }

    /// The set of the bridges that are for containers, or that of the others.
    fn bridges(&self, for_containers: bool) -> Option<String> {
        let chosen = self.host.bridges.iter().filter(|bridge| {
            let is_plain = bridge
                .name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            is_plain && bridge.is_for_containers(self.mesh) == for_containers
        });
        set(chosen.map(|bridge| quoted(&bridge.name)))
    }

    /// The rules that accept TCP from the outside addresses of members. So members keep their
    /// connections when the network becomes active, and reach an `Address=` outside of it. UDP is
    /// left out, because the sender of a datagram is easy to forge.
    ///
    /// In a closed network, the connections that members have pass only to be reset by a later chain.
    fn admit_members(&self) -> impl Iterator<Item = String> {
        let packets = if self.mesh.network.closed {
            CONTINUES_TCP
        } else {
            "meta l4proto tcp"
        };
        ["ip", "ip6"].into_iter().filter_map(move |wanted| {
            let all = self
                .mesh
                .others
                .values()
                .filter_map(|remote| Some(remote.endpoint?.ip()));
            let members = set(all.filter(|ip| family(*ip) == wanted))?;
            Some(format!("{wanted} saddr {members} {packets} accept"))
        })
    }

    /// The rules for `PublicPort=PORT@NETWORK`.
    fn admit_networks(&self, destination: Destination) -> impl Iterator<Item = String> {
        self.ports
            .limited()
            .iter()
            .flat_map(move |(network, ports)| {
                let matches = destination.matches(None, ports.iter().copied());
                matches.into_iter().map(move |ports| {
                    format!("{} saddr {network} {ports} accept", family(network.ip))
                })
            })
    }
}

/// Where a rule finds the address and the port that the sender has chosen.
#[derive(Clone, Copy, PartialEq)]
enum Destination {
    /// In the packet.
    Local,
    /// In its connection, because it was translated, as for a container.
    Published,
}

impl Destination {
    /// Returns the expressions that together match these ports, of one protocol or of all.
    fn matches(self, protocol: Option<&str>, ports: impl IntoIterator<Item = u16>) -> Vec<String> {
        if self == Destination::Local {
            let header = protocol.map_or(format!("{HAS_PORTS} th"), str::to_owned);
            return Vec::from_iter(port_set(ports).map(|ports| format!("{header} dport {ports}")));
        }
        // nft 1.0.6 would list a set in a form that it cannot read, which breaks a saved firewall
        let protocols = protocol.map_or(vec!["tcp", "udp", "132"], |one| vec![one]);
        let of_range = |range| {
            protocols.iter().map(move |protocol| {
                format!("ct status dnat meta l4proto {protocol} ct original proto-dst {range}")
            })
        };
        PortRange::merge(ports)
            .into_iter()
            .flat_map(of_range)
            .collect()
    }
}

/// Formats the chain for a hook. Priority -150 is after connection tracking, and before podman
/// translates its published ports.
fn base_chain(hook: &str, mut rules: Vec<String>) -> String {
    rules.insert(0, format!("type filter hook {hook} priority -150"));
    chain(hook, &rules)
}

fn chain(name: &str, lines: &[String]) -> String {
    format!("chain {name} {{\n  {}\n}}\n", lines.join("\n  "))
}

fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "ip" } else { "ip6" }
}

fn quoted(name: &str) -> String {
    format!("\"{name}\"")
}

fn port_set(ports: impl IntoIterator<Item = u16>) -> Option<String> {
    set(PortRange::merge(ports))
}

/// Formats a set such as `{ 22, 80 }`. Returns `None` without items, because nft refuses an empty
/// set.
fn set(items: impl IntoIterator<Item: Ord + ToString>) -> Option<String> {
    let items = Vec::from_iter(BTreeSet::from_iter(items).iter().map(ToString::to_string));
    (!items.is_empty()).then(|| format!("{{ {} }}", items.join(", ")))
}
