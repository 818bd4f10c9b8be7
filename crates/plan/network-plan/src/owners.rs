//! Which ports of a machine have kept their owners since its fleetd stopped working.
//!
//! Fronts keep sending requests to such a port. A port with another owner may lead to the wrong
//! program.

use std::collections::BTreeSet;

use crate::{Listener, Owner, Protocol};

/// Remembers who listened while fleetd still vouched for the machine's units.
#[derive(Debug, Default)]
pub struct PortOwners {
    /// The sockets at the look before the latest. fleetd is known to have worked after that look.
    confirmed: BTreeSet<Listener>,
    /// The sockets at the latest look. fleetd may have ended just before it.
    latest: BTreeSet<Listener>,
    is_fleetd_absent: bool,
}

impl PortOwners {
    /// Notes the present sockets, after fleetd has shown that it works.
    pub fn fleetd_works(&mut self, sockets: BTreeSet<Listener>) {
        self.confirmed = std::mem::replace(&mut self.latest, sockets);
        self.is_fleetd_absent = false;
    }

    /// Returns the TCP ports whose present sockets all have their confirmed owners.
    pub fn held_ports(&mut self, mut sockets: BTreeSet<Listener>) -> BTreeSet<u16> {
        let port = |socket: &Listener| socket.address.port();
        sockets.retain(|socket| socket.protocol == Protocol::Tcp);
        if !std::mem::replace(&mut self.is_fleetd_absent, true) {
            // At the first look without fleetd, also trust units on new ports. They may have
            // started just before fleetd ended, and fleetd gives no unit the port of another site.
            self.confirmed
                .retain(|socket| socket.protocol == Protocol::Tcp);
            let known = BTreeSet::from_iter(self.confirmed.iter().map(port));
            let is_new_unit = |socket: &&Listener| {
                matches!(socket.owner, Owner::Unit(_)) && !known.contains(&port(socket))
            };
            self.confirmed
                .extend(sockets.iter().filter(is_new_unit).cloned());
        }
        let taken = BTreeSet::from_iter(sockets.difference(&self.confirmed).map(port));
        &BTreeSet::from_iter(sockets.iter().map(port)) - &taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An empty name stands for a program of the machine.
    fn sockets(owners: &[(u16, &str)]) -> BTreeSet<Listener> {
        BTreeSet::from_iter(owners.iter().map(|&(port, unit)| Listener {
            protocol: Protocol::Tcp,
            address: ([0, 0, 0, 0], port).into(),
            owner: match unit {
                "" => Owner::Machine,
                unit => Owner::Unit(unit.to_owned()),
            },
        }))
    }

    #[test]
    fn a_port_is_held_by_the_owner_that_fleetd_has_outlasted() {
        let mut owners = PortOwners::default();
        owners.fleetd_works(sockets(&[(1, "shop"), (2, "wiki"), (3, "")]));
        // fleetd ends, and other programs take the ports 2 and 5 before the next look
        let present = sockets(&[(1, "shop"), (2, ""), (3, ""), (4, "new"), (5, "")]);
        owners.fleetd_works(present.clone());
        assert_eq!(owners.held_ports(present), [1, 3, 4].into());
        assert_eq!(
            owners.held_ports(sockets(&[(4, "other"), (6, "late")])),
            [].into()
        );
        assert_eq!(owners.held_ports(sockets(&[(1, "shop")])), [1].into());
    }
}
