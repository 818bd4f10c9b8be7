//! Collects the messages of one turn of the loop, so that each member gets them in one packet.

use std::collections::BTreeMap;

use prost_raft::Message as _;
use raft::eraftpb::{Message, MessageType};

use crate::peers::Peers;
use crate::proto::peerpb::peer_message::Kind;

#[derive(Default)]
pub(super) struct Outbox(BTreeMap<u64, Messages>);

/// The messages for one member.
#[derive(Default)]
struct Messages {
    all: Vec<Kind>,
    /// The index of the heartbeat among them.
    heartbeat: Option<usize>,
}

impl Outbox {
    pub(super) fn add(&mut self, to: u64, message: Kind) {
        self.0.entry(to).or_default().all.push(message);
    }

    /// Adds a message of raft. A heartbeat replaces an earlier one to the same member, because the
    /// answer to the later heartbeat confirms the reads that wait for either.
    pub(super) fn add_raft(&mut self, message: &Message) {
        let messages = self.0.entry(message.to).or_default();
        if message.msg_type() == MessageType::MsgHeartbeat {
            if let Some(earlier) = messages.heartbeat {
                messages.all.remove(earlier);
            }
            messages.heartbeat = Some(messages.all.len());
        }
        messages
            .all
            .push(Kind::Raft(message.encode_to_vec().into()));
    }

    pub(super) fn send(&mut self, peers: &dyn Peers) {
        for (to, messages) in std::mem::take(&mut self.0) {
            peers.send(to, messages.all);
        }
    }
}
