//! Decides which unit a listening socket belongs to.
//!
//! The sockets come from the kernel: a unit need not declare its ports, and may declare one that another
//! program serves. `Port=` decides only about containers whose unit is unknown, as with Compose, and about
//! ports without a socket.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use model::UnitState;
use model::superseded::Server;
use network_plan::{Listener, Owner, Protocol};
use unitfile::UnitName;

/// What a machine has found.
pub(crate) struct Found {
    /// The listeners of TCP.
    listeners: Vec<Listener>,
    states: BTreeMap<UnitName, UnitState>,
    /// The addresses of the machine.
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// The unit of each `Port=`.
    pub(crate) declared_ports: BTreeMap<u16, UnitName>,
}

impl Found {
    pub(crate) fn new(
        listeners: BTreeSet<Listener>,
        states: BTreeMap<UnitName, UnitState>,
        addresses: BTreeSet<IpAddr>,
    ) -> Found {
        let listeners = listeners
            .into_iter()
            .filter(|it| it.protocol == Protocol::Tcp);
        Found {
            listeners: listeners.collect(),
            states,
            addresses,
            declared_ports: BTreeMap::new(),
        }
    }

    /// Whether an engine listens, or a container whose unit is unknown.
    pub(crate) fn has_unknown_owners(&self) -> bool {
        let is_unknown = |owner: &Owner| matches!(owner, Owner::Unit(name) if !self.states.contains_key(name.as_str()));
        self.listeners.iter().any(|it| is_unknown(&it.owner))
    }

    /// Returns the units that may have clients on other machines.
    ///
    /// A unit that is up keeps the sockets and the names that it has had `before`. A server that is
    /// stopping or failing loses those first, and its clients later.
    pub(crate) fn servers(
        &self,
        before: &BTreeMap<UnitName, Server>,
    ) -> BTreeMap<UnitName, Server> {
        let mut servers = before.clone();
        servers.retain(|unit, server| {
            server.sockets.retain(|socket| self.is_free(socket.port()));
            self.states
                .get(unit)
                .is_some_and(UnitState::occupies_machine)
        });
        let mut add = |unit: &UnitName, sockets: Vec<SocketAddr>| {
            servers
                .entry(unit.clone())
                .or_default()
                .sockets
                .extend(sockets);
        };
        for listener in &self.listeners {
            if let Some(unit) = self.unit_of(listener) {
                add(unit, self.sockets_of(listener));
            }
        }
        for (port, unit) in self
            .declared_ports
            .iter()
            .filter(|(port, _)| self.is_free(**port))
        {
            add(unit, vec![(Ipv6Addr::UNSPECIFIED, *port).into()]);
        }
        servers.retain(|unit, server| {
            let health = self.states.get(unit).and_then(|it| it.health.as_ref());
            if let Some(health) = health.filter(|it| !it.names.is_empty()) {
                server.names.clone_from(&health.names);
            }
            !server.sockets.is_empty()
        });
        servers
    }

    fn is_free(&self, port: u16) -> bool {
        self.listeners.iter().all(|it| it.address.port() != port)
    }

    fn unit_of(&self, listener: &Listener) -> Option<&UnitName> {
        let Owner::Unit(name) = &listener.owner else {
            return None;
        };
        let known = self
            .states
            .get_key_value(name.as_str())
            .map(|(unit, _)| unit);
        known.or_else(|| self.declared_ports.get(&listener.address.port()))
    }

    /// `[::]` stands for the addresses of IPv4 too, unless another socket has the port there.
    fn sockets_of(&self, Listener { address, .. }: &Listener) -> Vec<SocketAddr> {
        let has_ipv4 = |it: &Listener| it.address.is_ipv4() && it.address.port() == address.port();
        if address.ip() == Ipv6Addr::UNSPECIFIED && self.listeners.iter().any(has_ipv4) {
            let own = self.addresses.iter().filter(|ip| ip.is_ipv6());
            return own.map(|ip| (*ip, address.port()).into()).collect();
        }
        Vec::from_iter(Some(*address).filter(|it| !it.ip().is_loopback()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Each listener is an address and its owner. db.service runs, and passes the checks of `names`.
    fn found(listeners: &[(&str, &str)], names: &[&str]) -> Found {
        let listeners = listeners.iter().map(|(address, owner)| Listener {
            protocol: Protocol::Tcp,
            address: address.parse().unwrap(),
            owner: match *owner {
                "machine" => Owner::Machine,
                unit => Owner::Unit(unit.to_owned()),
            },
        });
        let mut state = UnitState::running(unitfile::Hash::of(""));
        state
            .health
            .get_or_insert_default()
            .names
            .extend(names.iter().map(ToString::to_string));
        let addresses = ["10.0.0.1", "fd00::1"].map(|ip| ip.parse().unwrap());
        Found::new(
            listeners.collect(),
            [(db(), state)].into(),
            addresses.into(),
        )
    }

    fn db() -> UnitName {
        "db.service".parse().unwrap()
    }

    fn describe(servers: &BTreeMap<UnitName, Server>) -> String {
        String::from_iter(
            servers
                .values()
                .map(|it| format!("{:?} {:?}", it.sockets, it.names)),
        )
    }

    #[test]
    fn a_unit_gets_no_socket_of_another_program() {
        let mut found = found(
            &[
                ("0.0.0.0:80", "machine"),
                ("0.0.0.0:81", "docker.service"),
                ("0.0.0.0:83", "docker.service"),
                ("127.0.0.1:84", "db.service"),
                ("[::]:85", "db.service"),
                ("0.0.0.0:85", "machine"),
            ],
            &[],
        );
        assert!(found.has_unknown_owners());
        found
            .declared_ports
            .extend([80, 81, 82].map(|port| (port, db())));
        assert_eq!(
            describe(&found.servers(&BTreeMap::new())),
            "{0.0.0.0:81, [::]:82, [fd00::1]:85} {}"
        );
    }

    #[test]
    fn a_server_that_is_ending_keeps_its_sockets_and_names() {
        let listeners = [("0.0.0.0:1", "db.service"), ("0.0.0.0:2", "db.service")];
        let serving = found(&listeners, &["primary"]).servers(&BTreeMap::new());
        let mut ending = found(&[("0.0.0.0:2", "machine")], &[]);
        assert_eq!(
            describe(&ending.servers(&serving)),
            r#"{0.0.0.0:1} {"primary"}"#
        );
        let demoted = found(&listeners[..1], &["replica"]).servers(&ending.servers(&serving));
        assert_eq!(describe(&demoted), r#"{0.0.0.0:1} {"replica"}"#);
        ending.states.clear();
        assert_eq!(describe(&ending.servers(&serving)), "");
    }
}
