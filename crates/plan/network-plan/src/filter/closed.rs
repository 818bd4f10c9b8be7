//! The further rules of a closed network, which closes even the ports that units have not declared.
//!
//! The ports of a unit are not known before it listens, so these rules list what is open: the
//! public ports, and the sockets that have proved to be the machine's own. Any other socket is
//! closed from its first moment, even before it appears in the list of listeners.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{CONTINUES_TCP, Destination, Filter, HAS_PORTS, chain, family, port_set};
use crate::{Listener, Owner, Protocol};

/// The listening sockets whose ports share a rule.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListenerGroup {
    /// Whether they belong to the machine instead of a unit. `false` sorts first, which puts the
    /// refusals first.
    is_own: bool,
    protocol: Protocol,
    /// `None` for sockets that listen on all addresses.
    ip: Option<IpAddr>,
}

/// The bridges of the machine's own guests, whose ports are forwarded without a socket.
const GUEST_BRIDGES: [&str; 4] = ["lxcbr*", "lxdbr*", "incusbr*", "virbr*"];

/// The chain for a closed port. A connection that was made before the port closed is reset, so that
/// its client does not hang.
pub(super) fn refusal() -> String {
    chain(
        "refuse",
        &[
            format!("{CONTINUES_TCP} reject with tcp reset"),
            "drop".to_owned(),
        ],
    )
}

impl Filter<'_> {
    /// The rules for the packets to the machine's sockets.
    pub(super) fn delivered(&self) -> Vec<String> {
        let mut rules = self.admit_inside();
        rules.extend(
            port_set(self.vital_ports())
                .map(|ports| format!("{HAS_PORTS} th dport {ports} accept")),
        );
        // a client of DHCP may listen for only a moment
        rules.push("udp sport . udp dport { 67 . 68, 547 . 546 } accept".to_owned());
        rules.push("meta l4proto != tcp ct direction reply accept".to_owned());
        rules.extend(self.admit_public(Destination::Local));
        // an administrator may redirect a public port to another one
        rules.extend(self.admit_public(Destination::Published));
        rules.extend(self.judge_listeners(Destination::Local));
        rules.extend([
            // connections that were admitted, or that the machine has begun
            format!("{CONTINUES_TCP} accept"),
            "ct state established,related accept".to_owned(),
            // Drop the packet if any socket listens (`{ 0, 1 }` matches all). If the socket proves
            // to be the machine's own, the client's next packet passes.
            "meta l4proto tcp socket transparent { 0, 1 } drop".to_owned(),
            // without a socket, clients learn at once that they must try another machine
            "reject with tcp reset".to_owned(),
            format!("{HAS_PORTS} drop"),
        ]);
        rules
    }

    /// The rules for the packets to containers. A bridge that is too new to be known counts as theirs.
    pub(super) fn close_containers(&self) -> Vec<String> {
        let mut rules = vec![
            "ct direction reply accept".to_owned(),
            "ct state related accept".to_owned(),
        ];
        rules.extend(self.admit_public(Destination::Published));
        rules.extend(self.judge_listeners(Destination::Published));
        let for_containers = false;
        let other_bridges = self.bridges(for_containers);
        rules.extend(other_bridges.map(|names| format!("oifname {names} accept")));
        rules.extend(GUEST_BRIDGES.map(|name| format!("oifname \"{name}\" accept")));
        rules.push("ct status dnat meta oifkind \"veth\" goto refuse".to_owned());
        rules.push("meta oifkind \"bridge\" goto refuse".to_owned());
        rules
    }

    fn admit_public(&self, destination: Destination) -> impl Iterator<Item = String> {
        let public = destination.matches(None, self.ports.public()).into_iter();
        public
            .map(|ports| format!("{ports} accept"))
            .chain(self.admit_networks(destination))
    }

    /// The rules that refuse the sockets of units, and accept the machine's own. Refusals come
    /// first, in case a unit shares its port with a socket of the machine. Published ports are
    /// covered too, because the engines of containers keep a socket on each.
    fn judge_listeners(&self, destination: Destination) -> impl Iterator<Item = String> {
        let mut groups: BTreeMap<ListenerGroup, BTreeSet<u16>> = BTreeMap::new();
        for Listener {
            protocol,
            address,
            owner,
        } in &self.host.listeners
        {
            let ip = Some(address.ip()).filter(|ip| !ip.is_unspecified());
            let is_own = !matches!(owner, Owner::Unit(_));
            let group = ListenerGroup {
                is_own,
                protocol: *protocol,
                ip,
            };
            groups.entry(group).or_default().insert(address.port());
        }
        let place = if destination == Destination::Local {
            ""
        } else {
            "ct original "
        };
        groups.into_iter().flat_map(move |(group, ports)| {
            let ListenerGroup {
                is_own,
                protocol,
                ip,
            } = group;
            let address = ip
                .map(|ip| format!("{place}{} daddr {ip} ", family(ip)))
                .unwrap_or_default();
            let protocol = if protocol == Protocol::Tcp {
                "tcp"
            } else {
                "udp"
            };
            let verdict = if is_own { "accept" } else { "goto refuse" };
            let matches = destination.matches(Some(protocol), ports).into_iter();
            matches.map(move |ports| format!("{address}{ports} {verdict}"))
        })
    }
}
