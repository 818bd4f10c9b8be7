//! The end of the raft log in memory, from which raft reads and other members catch up.

use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Result, Storage, StorageError};

use super::InitialState;

/// The maximum size of the applied entries to keep, in bytes.
const KEEP_BYTES: usize = 16 << 20;

/// The entries that raft may still read.
#[derive(Debug)]
pub(super) struct LogCache {
    /// The index of the entry before the first one.
    base_index: u64,
    /// The term of that entry.
    base_term: u64,
    entries: VecDeque<Entry>,
    bytes: usize,
    hard_state: HardState,
    /// The roles of the members after the last applied entry.
    roles: ConfState,
    applied: u64,
    /// The number of applied entries to keep.
    kept_entries: u64,
}

impl LogCache {
    pub(super) fn new(initial: InitialState, kept_entries: u64) -> Self {
        let mut entries = VecDeque::from(initial.entries);
        let base = entries.pop_front().unwrap_or_default();
        Self {
            base_index: base.index,
            base_term: base.term,
            bytes: entries.iter().map(size).sum(),
            entries,
            hard_state: initial.hard_state,
            roles: initial.roles,
            applied: initial.applied,
            kept_entries,
        }
    }

    /// Adds entries, which replace those from the same index on.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let kept = first.index.saturating_sub(self.base_index + 1);
        let replaced = self
            .entries
            .drain(self.entries.len().min(kept as usize)..)
            .map(|entry| size(&entry));
        self.bytes -= replaced.sum::<usize>();
        self.bytes += entries.iter().map(size).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Replaces the whole log with a snapshot.
    pub(super) fn reset(&mut self, snapshot: &Snapshot) {
        let metadata = snapshot.get_metadata();
        (self.base_index, self.base_term) = (metadata.index, metadata.term);
        self.entries.clear();
        self.bytes = 0;
        self.applied = metadata.index;
        self.roles = metadata.get_conf_state().clone();
    }

    pub(super) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(super) fn set_roles(&mut self, roles: ConfState) {
        self.roles = roles;
    }

    pub(super) fn roles(&self) -> &ConfState {
        &self.roles
    }

    /// Records the last applied entry, and removes entries that are no longer needed.
    pub(super) fn set_applied(&mut self, applied: u64) {
        self.applied = applied;
        self.drop_up_to(applied.saturating_sub(self.kept_entries));
    }

    /// Removes the entries up to an index, and those beyond [`KEEP_BYTES`], but not the last applied one.
    pub(super) fn drop_up_to(&mut self, index: u64) {
        while let Some(first) = self.entries.front() {
            let is_old = first.index <= index || self.bytes > KEEP_BYTES;
            if !is_old || first.index >= self.applied {
                return;
            }
            self.bytes -= size(first);
            (self.base_index, self.base_term) = (first.index, first.term);
            self.entries.pop_front();
        }
    }

    /// The index of the last entry.
    pub(super) fn last(&self) -> u64 {
        self.base_index + self.entries.len() as u64
    }

    /// A snapshot of the state after the last applied entry. The state itself is sent separately.
    pub(super) fn describe_snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.applied;
        metadata.term = self.term(self.applied).unwrap_or_default();
        metadata.set_conf_state(self.roles.clone());
        snapshot
    }

    fn position(&self, index: u64) -> Result<usize> {
        let offset = index
            .checked_sub(self.base_index + 1)
            .ok_or(raft::Error::Store(StorageError::Compacted))?;
        usize::try_from(offset).map_err(|_| raft::Error::Store(StorageError::Unavailable))
    }
}

impl Storage for LogCache {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.roles.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        let (start, end) = (self.position(low)?, self.position(high)?);
        if end > self.entries.len() {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        let max_size = max_size.into().unwrap_or(u64::MAX);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += size(entry) as u64;
            is_first || bytes <= max_size
        };
        let wanted = self.entries.range(start..end);
        Ok(wanted.take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.base_index {
            return Ok(self.base_term);
        }
        let entry = self.entries.get(self.position(index)?);
        entry
            .map(|entry| entry.term)
            .ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.base_index + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _: u64, _: u64) -> Result<Snapshot> {
        Ok(self.describe_snapshot())
    }
}

/// The approximate size of an entry in memory.
fn size(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + size_of::<Entry>()
}
