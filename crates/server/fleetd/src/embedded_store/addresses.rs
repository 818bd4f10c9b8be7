//! Keeps the store and the rest of fleetd in agreement about addresses.

use std::convert::Infallible;

use members::{AddressBook, OwnAddress, ThisMember};
use model::MachineId;
use records::AccessList;
use store::Store;
use tokio::sync::watch;

use super::EmbeddedStore;
use super::members::place;

impl EmbeddedStore {
    /// Starts a task that runs until the store is closed. It gives the store this machine's
    /// address, and tells the address book, which searches for members, who leads the store.
    pub fn follow_addresses(&self, member: &ThisMember, machine: &MachineId) {
        let book = member.connector.addresses().clone();
        let (store, machine) = (self.store.clone(), machine.clone());
        let list = member.access_list.subscribe();
        let own_address = member.own_address.subscribe();
        let follow = async move {
            tokio::select! {
                never = follow_leader(&store, &book) => match never {},
                () = follow_own_address(&store, &machine, list, own_address) => {}
            }
        };
        os::task::spawn(self.closing.clone().run_until_cancelled_owned(follow));
    }
}

async fn follow_leader(store: &Store, book: &AddressBook) -> Infallible {
    let mut leader = None;
    loop {
        leader = store.leader_after(leader.as_deref()).await;
        let machine = leader
            .as_deref()
            .and_then(|name| MachineId::parse(name).ok());
        book.set_leader(machine);
    }
}

/// Gives the store this machine's address and zone after each change. Returns when fleetd stops.
async fn follow_own_address(
    store: &Store,
    machine: &MachineId,
    mut list: watch::Receiver<AccessList>,
    mut own_address: watch::Receiver<OwnAddress>,
) {
    loop {
        let published = list.borrow_and_update().members.get(machine).cloned();
        let published = published.map_or_else(String::new, |member| member.address);
        let address = own_address.borrow_and_update().clone();
        if !address.choose(&published).is_empty() {
            store.set_place(place(&address, &published));
        }
        let changed = tokio::select! {
            changed = list.changed() => changed,
            changed = own_address.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
