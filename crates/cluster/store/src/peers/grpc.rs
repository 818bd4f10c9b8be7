//! Connections to all members over gRPC.

use std::collections::HashMap;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raft::eraftpb::{ConfState, Message};

use super::connection::PeerConnection;
use super::{Connect, Peers};
use crate::members::Members;
use crate::proto::peerpb::{Member, Route, peer_message};
use crate::roles::has_role;
use crate::state::State;

/// The connections by member ID.
pub(crate) struct GrpcPeers {
    cluster_id: u64,
    local_id: u64,
    /// This member with its present address, which every message has.
    local: Mutex<Member>,
    connect: Connect,
    connections: Mutex<HashMap<u64, PeerConnection>>,
}

impl GrpcPeers {
    pub(crate) fn new(cluster_id: u64, local: Member, connect: Connect) -> Self {
        Self {
            cluster_id,
            local_id: local.id,
            local: Mutex::new(local),
            connect,
            connections: Mutex::default(),
        }
    }

    fn open(&self, member: &Member) -> PeerConnection {
        let route = Route {
            cluster_id: self.cluster_id,
            from: Some(self.local.lock().clone()),
            to: member.id,
        };
        PeerConnection::new(member.clone(), route, &self.connect)
    }
}

impl Peers for GrpcPeers {
    fn send(&self, to: u64, messages: Vec<peer_message::Kind>) {
        if let Some(connection) = self.connections.lock().get(&to) {
            connection.send(messages);
        }
    }

    fn send_snapshot(&self, to: u64, message: Message, state: State) -> BoxFuture<'static, bool> {
        match self.connections.lock().get(&to) {
            Some(connection) => connection.send_snapshot(&message, &state),
            None => Box::pin(std::future::ready(false)),
        }
    }

    fn set_members(&self, members: &Members, roles: &ConfState) {
        let mut connections = self.connections.lock();
        connections.retain(|id, _| members.contains_key(id) || has_role(roles, *id));
        for (id, member) in members {
            let is_open = connections
                .get(id)
                .is_some_and(|connection| connection.member == *member);
            if *id != self.local_id && !is_open {
                connections.insert(*id, self.open(member));
            }
        }
    }

    fn learn(&self, member: &Member) {
        let mut connections = self.connections.lock();
        let known = connections.get(&member.id).map(|it| &it.member);
        if known != Some(member) {
            if known.is_some_and(|known| known.address != member.address) {
                tracing::info!(
                    name = member.name,
                    address = member.address,
                    "a member has a new address"
                );
            }
            connections.insert(member.id, self.open(member));
        }
    }

    fn set_registration(&self, member: &Member) {
        *self.local.lock() = member.clone();
        // connections from the previous address are dead, and have it in their messages
        for connection in self.connections.lock().values_mut() {
            *connection = self.open(&connection.member);
        }
    }
}
