//! Where the members were found lately.
//!
//! The access list has the addresses that the members have published. After a change of addresses it
//! is outdated until the members can elect a leader, and for that they must reach each other. All
//! addresses here are only hints where to connect: the certificate shows who answers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use identity::CertificateOwner;
use model::MachineId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// The number of addresses that are kept of each kind for a machine.
const MAX_ADDRESSES: usize = 4;

/// The addresses by machine.
#[derive(Debug, Default)]
pub struct AddressBook {
    machines: Mutex<BTreeMap<MachineId, Addresses>>,
    /// The address from which this machine has last reached another one.
    own: Mutex<Option<IpAddr>>,
    /// Machines with a certificate of the CA that the access list did not contain, latest first.
    /// They were removed, or have joined while this machine was off.
    unlisted: Mutex<Vec<(CertificateOwner, String)>>,
    /// Counts the addresses that were added.
    additions: watch::Sender<u64>,
    /// The machine that leads the store; `None` if there is none.
    leader: watch::Sender<Option<MachineId>>,
}

/// The addresses of one machine, as `host:port`, latest first.
#[derive(Debug, Default)]
struct Addresses {
    /// Where the machine has answered, or from where it has told its address itself.
    seen: Vec<String>,
    /// What other members have told.
    reported: Vec<String>,
    /// When the machine last sent a request to this one.
    last_request: Option<Instant>,
}

impl AddressBook {
    /// Notes that a machine has been found at an address.
    pub(super) fn saw(&self, machine: &MachineId, address: &str) {
        let mut machines = self.machines.lock();
        let known = machines.get(machine);
        if known.is_some_and(|known| known.seen.first().is_some_and(|first| first == address)) {
            return;
        }
        // remove the address from any other machine that was seen there before
        for (id, known) in machines.iter_mut() {
            known.seen.retain(|seen| id == machine || seen != address);
        }
        let known = machines.entry(machine.clone()).or_default();
        let is_new = !known.seen.iter().any(|seen| seen == address);
        known.seen.retain(|seen| seen != address);
        known.seen.insert(0, address.to_owned());
        known.seen.truncate(MAX_ADDRESSES);
        drop(machines);
        if is_new {
            self.additions.send_modify(|count| *count += 1);
        }
    }

    /// Notes that another member has reported this address for `machine`.
    pub(super) fn heard(&self, machine: &MachineId, address: &str) {
        let mut machines = self.machines.lock();
        let known = machines.entry(machine.clone()).or_default();
        if known.all().any(|it| it == address) {
            return;
        }
        known.reported.insert(0, address.to_owned());
        known.reported.truncate(MAX_ADDRESSES);
        drop(machines);
        self.additions.send_modify(|count| *count += 1);
    }

    /// Notes the address of a machine that the access list does not contain.
    pub(super) fn saw_unlisted(&self, owner: &CertificateOwner, address: String) {
        let mut unlisted = self.unlisted.lock();
        unlisted.retain(|(_, known)| *known != address);
        unlisted.insert(0, (owner.clone(), address));
        unlisted.truncate(MAX_ADDRESSES);
    }

    /// The latest machines that the access list did not contain, with their addresses.
    pub(super) fn unlisted(&self) -> Vec<(CertificateOwner, String)> {
        self.unlisted.lock().clone()
    }

    /// Notes that a machine has sent a request.
    pub(super) fn note_request(&self, machine: &MachineId) {
        let mut machines = self.machines.lock();
        machines.entry(machine.clone()).or_default().last_request = Some(Instant::now());
    }

    /// When a machine last sent a request.
    pub(super) fn last_request(&self, machine: &MachineId) -> Option<Instant> {
        self.machines.lock().get(machine)?.last_request
    }

    /// The addresses at which a machine may be, the most likely ones first.
    pub(super) fn of(&self, machine: &MachineId) -> Vec<String> {
        let machines = self.machines.lock();
        let known = machines.get(machine);
        known.map_or_else(Vec::new, |known| known.all().cloned().collect())
    }

    /// The addresses of all machines.
    pub(super) fn all(&self) -> Vec<String> {
        self.machines
            .lock()
            .values()
            .flat_map(Addresses::all)
            .cloned()
            .collect()
    }

    /// Where each machine was found last.
    pub(super) fn last_seen(&self) -> BTreeMap<MachineId, String> {
        let machines = self.machines.lock();
        let seen = machines.iter().filter_map(|(id, known)| {
            let last = known.seen.first()?;
            Some((id.clone(), last.clone()))
        });
        seen.collect()
    }

    /// Changes with each new address.
    pub(super) fn additions(&self) -> watch::Receiver<u64> {
        self.additions.subscribe()
    }

    /// The address from which this machine has last reached another one, if it still has it.
    pub fn own(&self) -> Option<IpAddr> {
        *self.own.lock()
    }

    /// Notes from which address this machine has reached another one.
    pub(super) fn set_own(&self, address: IpAddr) {
        let address = address.to_canonical();
        if !address.is_loopback() {
            *self.own.lock() = Some(address);
        }
    }

    /// The machine that leads the store.
    pub(super) fn leader(&self) -> watch::Receiver<Option<MachineId>> {
        self.leader.subscribe()
    }

    /// Notes which machine leads the store.
    pub fn set_leader(&self, leader: Option<MachineId>) {
        self.leader.send_replace(leader);
    }
}

impl Addresses {
    fn all(&self) -> impl Iterator<Item = &String> {
        self.seen.iter().chain(&self.reported)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_latest_addresses_come_first_and_belong_to_one_machine() {
        let book = AddressBook::default();
        let id = |id: &str| MachineId::parse(id).unwrap();
        book.heard(&id("m1"), "rumor:1");
        for address in ["b:1", "c:1", "b:1"] {
            book.saw(&id("m1"), address);
        }
        assert_eq!(book.of(&id("m1")), ["b:1", "c:1", "rumor:1"]);
        // the machines have exchanged their addresses
        book.saw(&id("m2"), "b:1");
        assert_eq!(book.of(&id("m1")), ["c:1", "rumor:1"]);
        assert_eq!(book.of(&id("m2")), ["b:1"]);
        assert_eq!(book.last_seen()[&id("m1")], "c:1");
        assert_eq!(book.of(&id("m3")), Vec::<String>::new());
    }
}
