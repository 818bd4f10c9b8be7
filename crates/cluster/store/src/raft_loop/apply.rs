//! Applies committed entries and snapshots to the state, and tells the watchers.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use prost::Message as _;
use raft::eraftpb::Snapshot;
use tokio::time::Instant;

use super::RaftLoop;
use crate::error::panic_message;
use crate::proto::storepb::Command;
use crate::proto::storepb::command::Op;
use crate::raft_node::Committed;
use crate::state::{ApplyResult, Change, State};
use crate::{Error, members};

/// The size of commands between two checkpoints, in bytes.
const CHECKPOINT_BYTES: usize = 4 << 20;

/// The changes to the state since the last checkpoint.
#[derive(Default)]
pub(super) struct Unsaved {
    /// Whether the changes are the whole state, after a snapshot.
    pub(super) is_complete: bool,
    pub(super) changes: Vec<Change>,
    entries: u64,
    bytes: usize,
}

impl RaftLoop {
    pub(super) fn needs_checkpoint(&self) -> bool {
        let is_long = self.unsaved.entries >= self.node.member.retention.checkpoint_entries;
        is_long || self.unsaved.bytes >= CHECKPOINT_BYTES
    }

    pub(super) fn apply(&mut self, committed: Vec<Committed>) -> Result<(), Error> {
        if committed.is_empty() {
            return Ok(());
        }
        let node = Arc::clone(&self.node);
        let mut state = node.state_mut();
        for entry in committed {
            self.applied = entry.index;
            self.unsaved.entries += 1;
            self.unsaved.bytes += entry.command.len();
            self.apply_one(&mut state, &entry)?;
        }
        node.set_applied(self.applied);
        Ok(())
    }

    fn apply_one(&mut self, state: &mut State, entry: &Committed) -> Result<(), Error> {
        self.responses.begin_term(entry.term);
        if entry.command.is_empty() || self.skipped.contains(&entry.index) {
            return Ok(());
        }
        let op = decode(entry)?;
        let response_sender = entry
            .request_id
            .and_then(|request_id| self.responses.take(request_id));
        let applied = catch_unwind(AssertUnwindSafe(|| match response_sender {
            Some(_) => state.apply(&op),
            None => state.replay(&op),
        }));
        let ApplyResult { reply, changes } = applied.map_err(|panic| Error::Entry {
            index: entry.index,
            reason: panic_message(panic.as_ref()),
        })?;
        changes.iter().for_each(|change| self.notify(change, state));
        self.unsaved.changes.extend(changes);
        if let Some(response_sender) = response_sender {
            response_sender.send(reply.map_err(Into::into));
        }
        Ok(())
    }

    /// Notifies watchers, and updates the lease queue and the list of members.
    fn notify(&mut self, change: &Change, state: &State) {
        match change {
            Change::RecordAdded(record) => {
                let key = &record.kv.key;
                self.node.watchers.written(key, record.kv.mod_revision);
                if members::is_member_key(key) {
                    self.update_members(state);
                }
            }
            Change::LeaseGranted { id, ttl } => {
                self.node.lease_queue().grant(*id, *ttl, Instant::now());
            }
            Change::LeaseRevoked(id) => self.node.lease_queue().remove(*id),
            Change::Compacted(_) => self.compacting = false,
            Change::RecordRemoved(_) => {}
        }
    }

    /// Replaces the state with that of a snapshot. The watchers continue with the history that the
    /// new state has.
    pub(super) fn install_snapshot(&mut self, snapshot: &Snapshot) {
        let Some(received) = self.received_state.take() else {
            return;
        };
        self.applied = snapshot.get_metadata().index;
        self.unsaved = Unsaved {
            is_complete: true,
            changes: received.export(),
            ..Default::default()
        };
        let node = Arc::clone(&self.node);
        let mut state = node.state_mut();
        let next = state.revision() + 1;
        *state = received;
        node.lease_queue().reset(state.leases(), Instant::now());
        node.watchers.replaced(next);
        self.update_members(&state);
        node.set_applied(self.applied);
        tracing::info!(
            revision = state.revision(),
            "received a copy of the store from the leader"
        );
    }

    fn update_members(&mut self, state: &State) {
        self.check_members_soon();
        let members = members::read(state);
        self.node
            .peers
            .set_members(&members, self.raft_node.roles());
        self.node.members.send_replace(Arc::new(members));
    }
}

/// Decodes the command of an entry. Skipping an unknown one would make this member's state differ
/// from that of the others.
fn decode(entry: &Committed) -> Result<Op, Error> {
    let index = entry.index;
    let command = Command::decode(entry.command.as_slice());
    match command {
        Ok(Command { op: Some(op) }) => Ok(op),
        Ok(Command { op: None }) => Err(Error::UnknownCommand { index }),
        Err(source) => Err(Error::UndecodableEntry { index, source }),
    }
}
