//! A log in memory, which survives its store but not the process.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Batch, Checkpoint, log_start};
use crate::new_identity;
use crate::proto::storepb::Identity;
use crate::raft_node::{InitialState, Save};
use crate::state::State;

/// The durable data of a store, kept in memory for tests of restarts. Clones refer to the same log.
#[derive(Debug, Clone)]
pub struct MemoryLog {
    identity: Identity,
    kept: Arc<Mutex<Data>>,
}

#[derive(Debug, Clone)]
struct Data {
    log: InitialState,
    /// The state at the last checkpoint.
    state: State,
    skipped: BTreeSet<u64>,
}

impl MemoryLog {
    /// Creates the log of an empty store.
    #[expect(clippy::new_without_default, reason = "each log has another identity")]
    pub fn new() -> Self {
        let identity = new_identity();
        Self::create(identity, InitialState::genesis(identity.member_id))
    }

    /// Creates the log of a store with this state.
    pub(crate) fn with_state(state: State) -> Self {
        let log = Self::new();
        log.kept.lock().state = state;
        log
    }

    /// Creates the log of a new member.
    pub(crate) fn create(identity: Identity, log: InitialState) -> Self {
        let kept = Data {
            log,
            state: State::default(),
            skipped: BTreeSet::new(),
        };
        Self {
            identity,
            kept: Arc::new(Mutex::new(kept)),
        }
    }

    /// Creates an independent copy, as a backup.
    pub fn copy(&self) -> Self {
        Self {
            identity: self.identity,
            kept: Arc::new(Mutex::new(self.kept.lock().clone())),
        }
    }

    pub(crate) fn identity(&self) -> Identity {
        self.identity
    }

    /// The data to start from.
    pub(crate) fn recover(&self) -> (InitialState, State) {
        let Data { log, state, .. } = self.kept.lock().clone();
        (log, state)
    }

    pub(crate) fn skipped(&self) -> BTreeSet<u64> {
        self.kept.lock().skipped.clone()
    }

    pub(crate) fn set_skipped(&self, skipped: BTreeSet<u64>) {
        self.kept.lock().skipped = skipped;
    }

    pub(crate) fn commit(&self, batch: Batch) {
        let mut kept = self.kept.lock();
        if let Some(save) = batch.save {
            kept.save(save);
        }
        if let Some(checkpoint) = batch.checkpoint {
            kept.apply_checkpoint(checkpoint);
        }
    }
}

impl Data {
    fn save(&mut self, save: Save) {
        let entries = &mut self.log.entries;
        if let Some(snapshot) = &save.snapshot {
            *entries = vec![log_start(snapshot)];
        }
        if let Some(first) = save.entries.first() {
            entries.retain(|entry| entry.index < first.index);
        }
        entries.extend(save.entries);
        if let Some(hard_state) = save.hard_state {
            self.log.hard_state = hard_state;
        }
    }

    fn apply_checkpoint(&mut self, checkpoint: Checkpoint) {
        let Checkpoint {
            is_complete,
            changes,
            progress,
            roles,
        } = checkpoint;
        if is_complete {
            self.state = State::default();
        }
        self.log.roles = roles;
        for change in changes {
            self.state.restore(change);
        }
        self.state.restore_revision(progress.revision);
        self.log.applied = progress.applied;
        let needed = |index| index >= progress.applied;
        self.log.entries.retain(|entry| needed(entry.index));
    }
}
