//! The network between the members: it delays, loses and reorders messages, and can be divided.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use raft::eraftpb::{ConfState, Message};
use testkit::Rng;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::members::Members;
use crate::node::{Node, ReceivedSnapshot, Request};
use crate::peers::Peers;
use crate::proto::peerpb::{Member, peer_message};
use crate::roles::has_role;
use crate::state::State;

/// The network. Clones refer to the same one.
#[derive(Clone)]
pub(super) struct Network {
    state: Arc<Mutex<NetworkState>>,
    wake: Arc<Notify>,
}

struct NetworkState {
    rng: Rng,
    /// The running members by ID.
    nodes: BTreeMap<u64, Arc<Node>>,
    /// Pairs of sender and receiver whose messages are lost.
    blocked: BTreeSet<(u64, u64)>,
    quality: Quality,
    /// Messages by the time of their arrival.
    in_flight: BTreeMap<(Instant, u64), Delivery>,
    last_number: u64,
    /// When the last message from one member to another arrives.
    last_arrival: BTreeMap<(u64, u64), Instant>,
}

/// How well messages are transmitted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Quality {
    /// The maximum delay in milliseconds.
    pub(super) slowest: u64,
    /// The percentage of messages that are lost.
    pub(super) loss: u64,
    /// Whether messages may overtake others, as after a new connection.
    pub(super) reorders: bool,
}

impl Quality {
    pub(super) const NORMAL: Self = Self {
        slowest: 5,
        loss: 0,
        reorders: false,
    };
}

struct Delivery {
    from: Member,
    to: u64,
    content: Content,
}

enum Content {
    Messages(Vec<peer_message::Kind>),
    Snapshot(Box<ReceivedSnapshot>, oneshot::Sender<bool>),
}

impl Network {
    pub(super) fn new(rng: Rng) -> Self {
        let state = NetworkState {
            rng,
            nodes: BTreeMap::new(),
            blocked: BTreeSet::new(),
            quality: Quality::NORMAL,
            in_flight: BTreeMap::new(),
            last_number: 0,
            last_arrival: BTreeMap::new(),
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            wake: Arc::default(),
        }
    }

    /// Delivers messages, forever.
    pub(super) async fn run(self) {
        loop {
            let next = self.lock().in_flight.keys().next().map(|(at, _)| *at);
            match next {
                Some(at) if at <= Instant::now() => self.deliver_next(),
                Some(at) => tokio::select! {
                    () = tokio::time::sleep_until(at) => {}
                    () = self.wake.notified() => {}
                },
                None => self.wake.notified().await,
            }
        }
    }

    pub(super) fn connect(&self, id: u64, node: Arc<Node>) {
        self.lock().nodes.insert(id, node);
    }

    pub(super) fn disconnect(&self, id: u64) {
        self.lock().nodes.remove(&id);
    }

    pub(super) fn set_quality(&self, quality: Quality) {
        self.lock().quality = quality;
    }

    /// Loses all messages between these pairs of sender and receiver.
    pub(super) fn block(&self, pairs: impl IntoIterator<Item = (u64, u64)>) {
        self.lock().blocked.extend(pairs);
    }

    pub(super) fn unblock_all(&self) {
        self.lock().blocked.clear();
    }

    fn send(&self, from: &Member, to: u64, content: Content) {
        let mut state = self.lock();
        let Quality {
            slowest,
            loss,
            reorders,
        } = state.quality;
        let mut delay = state.rng.millis(0..=slowest);
        if matches!(content, Content::Snapshot(..)) {
            delay += state.rng.millis(0..=200);
        }
        if state.rng.percent(loss) {
            return;
        }
        let mut arrival = Instant::now() + delay;
        let last_arrival = state.last_arrival.entry((from.id, to)).or_insert(arrival);
        if !reorders {
            arrival = arrival.max(*last_arrival);
        }
        *last_arrival = arrival.max(*last_arrival);
        state.last_number += 1;
        let key = (arrival, state.last_number);
        let from = from.clone();
        state.in_flight.insert(key, Delivery { from, to, content });
        self.wake.notify_one();
    }

    /// Delivers the next message as `PeerService` does.
    fn deliver_next(&self) {
        let (delivery, node) = {
            let mut state = self.lock();
            let Some((_, delivery)) = state.in_flight.pop_first() else {
                return;
            };
            if state.blocked.contains(&(delivery.from.id, delivery.to)) {
                return;
            }
            let node = state.nodes.get(&delivery.to).cloned();
            (delivery, node)
        };
        let Some(node) = node else { return };
        node.peers.learn(&delivery.from);
        let from = delivery.from.id;
        match delivery.content {
            Content::Messages(messages) => {
                for message in messages {
                    // fails if the member has just stopped
                    _ = node.request(Request::Receive { from, message });
                }
            }
            Content::Snapshot(snapshot, arrived) => {
                let received = node.request(Request::ReceiveSnapshot(snapshot));
                _ = arrived.send(received.is_ok());
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The connections of one member.
pub(super) struct SimulatedPeers {
    network: Network,
    local: Member,
    /// The members to which there are connections. `None` after a crash.
    known: Mutex<Option<BTreeSet<u64>>>,
}

impl SimulatedPeers {
    pub(super) fn new(network: Network, local: Member) -> Self {
        Self {
            network,
            local,
            known: Mutex::new(Some(BTreeSet::new())),
        }
    }

    /// Sends nothing any more.
    pub(super) fn crash(&self) {
        *self.known() = None;
    }

    fn known(&self) -> MutexGuard<'_, Option<BTreeSet<u64>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn knows(&self, member: u64) -> bool {
        let known = self.known();
        known.as_ref().is_some_and(|known| known.contains(&member))
    }
}

impl Peers for SimulatedPeers {
    fn send(&self, to: u64, messages: Vec<peer_message::Kind>) {
        if self.knows(to) {
            self.network
                .send(&self.local, to, Content::Messages(messages));
        }
    }

    fn send_snapshot(&self, to: u64, message: Message, state: State) -> BoxFuture<'static, bool> {
        if !self.knows(to) {
            return Box::pin(std::future::ready(false));
        }
        let (sender, arrived) = oneshot::channel();
        let snapshot = Box::new(ReceivedSnapshot { message, state });
        self.network
            .send(&self.local, to, Content::Snapshot(snapshot, sender));
        Box::pin(async move {
            let has_arrived = arrived.await.unwrap_or(false);
            if !has_arrived {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            has_arrived
        })
    }

    fn set_members(&self, members: &Members, roles: &ConfState) {
        if let Some(known) = self.known().as_mut() {
            known.retain(|id| has_role(roles, *id));
            known.extend(members.keys());
            known.remove(&self.local.id);
        }
    }

    fn learn(&self, member: &Member) {
        if let Some(known) = self.known().as_mut() {
            known.insert(member.id);
        }
    }
}
