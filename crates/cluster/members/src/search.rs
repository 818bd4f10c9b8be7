//! Finds the other members again after addresses have changed.
//!
//! A machine without a leader announces itself on the local network, and asks every member that it
//! can reach where the others are. So does a machine whose own address has changed.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::MachineId;
use model::network::INTERFACE;
use nix::net::if_::if_nametoindex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::address_exchange::AddressExchange;
use super::announcement::Announcement;
use super::local_network::LocalNetwork;
use super::{CurrentAccessList, MemberConnector, OwnAddress};

/// Time without a leader after which the search begins. Most elections take less.
const PATIENCE: Duration = Duration::from_secs(1);

/// Time between two rounds of the search. It doubles with each round.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(30);

/// Number of members that are asked in one round, and at the same time.
const MAX_ASKED: usize = 32;
const MAX_PARALLEL: usize = 8;

/// Least time between two announcements for machines that are searching.
const ANSWER_INTERVAL: Duration = Duration::from_secs(2);

/// Number of packets per second that are examined: anyone on the network can send some.
const MAX_PACKETS: u32 = 200;

/// The number of rounds after which the log says that members were not found.
const ROUNDS_BEFORE_WARNING: u32 = 4;

/// What the search needs.
pub(super) struct Search {
    pub(super) connector: MemberConnector,
    pub(super) access_list: Arc<CurrentAccessList>,
    /// Addresses of the command with which this machine has joined. They may be names.
    pub(super) seeds: Vec<String>,
    pub(super) port: u16,
    pub(super) own_address: watch::Receiver<OwnAddress>,
    /// `None` if the UDP port cannot be used.
    pub(super) network: Option<LocalNetwork>,
}

/// Waits until there has been no leader for a while.
async fn leader_lost(leader: &mut watch::Receiver<Option<MachineId>>) {
    loop {
        // fails only if the sender is dropped, which the search owns
        _ = leader.wait_for(Option::is_none).await;
        let elected = timeout(PATIENCE, leader.wait_for(Option::is_some)).await;
        if elected.is_err() {
            return;
        }
    }
}

impl Search {
    /// Searches whenever it is necessary, and answers other machines that do.
    ///
    /// While WireGuard occupies the cluster's UDP port, announcements use the next port. So their
    /// socket is opened again whenever the private network is enabled or disabled.
    pub(super) async fn run(&mut self) -> Infallible {
        let mut list = self.access_list.subscribe();
        loop {
            let has_wireguard = list.borrow().network.is_some();
            let opened =
                LocalNetwork::open(self.connector.identity.clone(), self.port, has_wireguard);
            self.network = opened.await.inspect_err(|error| {
                tracing::warn!(
                    port = self.port,
                    %error,
                    "cannot use the UDP port: after a change of all addresses, other members on the local network \
                     do not find this machine by themselves"
                );
            }).ok();
            let wireguard_toggled = async {
                _ = list
                    .wait_for(|latest| latest.network.is_some() != has_wireguard)
                    .await;
                // after the network was disabled, wait until WireGuard's interface is gone and has
                // freed the UDP port
                while list.borrow().network.is_none() && if_nametoindex(INTERFACE).is_ok() {
                    sleep(MIN_INTERVAL).await;
                }
            };
            tokio::select! {
                never = self.search() => return never,
                never = self.listen() => return never,
                () = wireguard_toggled => {}
            }
            self.network = None;
        }
    }

    async fn search(&self) -> Infallible {
        let mut leader = self.connector.addresses().leader();
        let mut own_address = self.own_address.clone();
        loop {
            tokio::select! {
                () = leader_lost(&mut leader) => self.search_until_found().await,
                Ok(()) = own_address.changed() => self.ask_members().await,
            }
        }
    }

    /// Repeats the search until this machine has a leader.
    async fn search_until_found(&self) {
        let mut leader = self.connector.addresses().leader();
        let mut additions = self.connector.addresses().additions();
        let mut interval = MIN_INTERVAL;
        for round in 1_u32.. {
            self.access_list.refresh_behind_nat();
            let is_searching = true;
            self.announce(is_searching).await;
            self.ask_members().await;
            if leader.borrow().is_some() {
                return;
            }
            if round == ROUNDS_BEFORE_WARNING {
                tracing::warn!(
                    "no leader yet: still looking for other members. If they are on and have new addresses, run \
                     \"fleetctl cluster join ADDRESS\" with one of these"
                );
            }
            additions.mark_unchanged();
            let new_address = async {
                // a member that was just found may know others
                sleep(MIN_INTERVAL).await;
                _ = additions.changed().await;
            };
            tokio::select! {
                _ = leader.wait_for(Option::is_some) => return,
                () = sleep(interval) => interval = MAX_INTERVAL.min(interval * 2),
                () = new_address => {}
            }
        }
    }

    /// Announces this machine on the local network.
    async fn announce(&self, is_searching: bool) {
        let Some(network) = &self.network else { return };
        let mut ports = self.access_list.ports();
        ports.insert(self.port);
        let reader = self.own_address.borrow().reader.clone();
        network.announce(is_searching, &ports, &reader).await;
    }

    /// Exchanges addresses with the members that can be reached, and with those that they know.
    async fn ask_members(&self) {
        let exchange = AddressExchange {
            access_list: &self.access_list,
            addresses: self.connector.addresses(),
            port: self.port,
        };
        let mut asked = BTreeSet::new();
        let mut waiting = VecDeque::from(self.known_addresses());
        let mut requests = FuturesUnordered::new();
        loop {
            while requests.len() < MAX_PARALLEL
                && asked.len() < MAX_ASKED
                && let Some(address) = waiting.pop_front()
            {
                if asked.insert(address.clone()) {
                    requests.push(async {
                        let answer = exchange.ask(&self.connector, &address).await;
                        (address, answer)
                    });
                }
            }
            match requests.next().await {
                None => return,
                Some((_, Ok(leader))) => {
                    // the leader first: it can bring this machine up to date
                    for address in self.addresses_of(leader.as_ref()) {
                        waiting.push_front(address);
                    }
                    waiting.extend(self.connector.addresses().all());
                }
                Some((address, Err(error))) => {
                    tracing::debug!(address, %error, "no member found");
                }
            }
        }
    }

    /// As many addresses at which there may be a member as one round can ask.
    fn known_addresses(&self) -> Vec<String> {
        let published = self.access_list.other_members().into_iter();
        let mut addresses = self.connector.addresses().all();
        addresses.extend(published.map(|(_, address)| address));
        let addresses = store::sample(addresses, MAX_ASKED);
        self.seeds.iter().cloned().chain(addresses).collect()
    }

    fn addresses_of(&self, machine: Option<&MachineId>) -> Vec<String> {
        machine.map_or_else(Vec::new, |machine| self.connector.addresses().of(machine))
    }

    /// Receives the announcements of other members.
    async fn listen(&self) -> Infallible {
        let Some(network) = &self.network else {
            return std::future::pending().await;
        };
        let mut last_answer: Option<Instant> = None;
        let (mut second, mut packets) = (Instant::now(), 0);
        loop {
            let packet = match network.receive().await {
                Ok(packet) => packet,
                Err(error) => {
                    tracing::debug!(%error, "receiving announcements failed");
                    sleep(MIN_INTERVAL).await;
                    continue;
                }
            };
            if second.elapsed() > Duration::from_secs(1) {
                (second, packets) = (Instant::now(), 0);
            }
            packets += 1;
            if packets > MAX_PACKETS {
                continue;
            }
            let list = self.access_list.subscribe();
            let decoded = Announcement::decode(&packet, &list.borrow());
            let Some((machine, announcement)) = decoded else {
                continue;
            };
            if self.access_list.is_this_machine(&machine) {
                continue;
            }
            let address = announcement.address.to_string();
            self.connector.addresses().saw(&machine, &address);
            let may_answer = last_answer.is_none_or(|last| last.elapsed() > ANSWER_INTERVAL);
            if announcement.is_searching && may_answer {
                last_answer = Some(Instant::now());
                let is_searching = false;
                self.announce(is_searching).await;
            }
        }
    }
}
