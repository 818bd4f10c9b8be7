//! The order in which units look for machines.

use std::collections::{BTreeSet, VecDeque};

use unitfile::UnitName;

use crate::snapshot::{Snapshot, UnitKey};

/// Units that look for machines, in rounds: each unit once a round.
#[derive(Default)]
pub(crate) struct PlacementQueue {
    /// The units of this round, in order.
    round: VecDeque<QueuedUnit>,
    /// Units that joined this round after it began.
    joined: BTreeSet<QueuedUnit>,
    /// Units of the next round, in any order.
    next_round: Vec<QueuedUnit>,
    current: Option<QueuedUnit>,
}

/// Global units come first, then all in order of name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct QueuedUnit {
    runs_on_one_machine: bool,
    name: UnitName,
    key: UnitKey,
}

impl QueuedUnit {
    fn new(snapshot: &Snapshot, key: UnitKey) -> Self {
        let unit = &snapshot.units[key];
        QueuedUnit {
            runs_on_one_machine: !unit.is_global(),
            name: unit.name.clone(),
            key,
        }
    }
}

impl PlacementQueue {
    /// Adds a unit to this round if its turn is still to come, else to the next one.
    pub(crate) fn push(&mut self, snapshot: &Snapshot, unit: UnitKey) {
        let queued = QueuedUnit::new(snapshot, unit);
        match &self.current {
            Some(current) if queued > *current => drop(self.joined.insert(queued)),
            _ => self.next_round.push(queued),
        }
    }

    /// Takes the next unit of this round.
    pub(crate) fn pop(&mut self, snapshot: &Snapshot) -> Option<UnitKey> {
        loop {
            let queued = match (self.round.front(), self.joined.first()) {
                (Some(next), Some(joined)) if joined < next => self.joined.pop_first(),
                (Some(next), Some(joined)) if joined == next => {
                    self.joined.pop_first();
                    self.round.pop_front()
                }
                (Some(_), _) => self.round.pop_front(),
                (None, _) => self.joined.pop_first(),
            };
            self.current.clone_from(&queued);
            let next = queued?;
            // skip outdated entries: a unit may have become global, or ceased to be, since it was
            // queued
            let exists = snapshot.units.contains(next.key);
            if exists && QueuedUnit::new(snapshot, next.key) == next {
                return Some(next.key);
            }
        }
    }

    /// Begins the next round. Returns whether it has any units.
    pub(crate) fn start_round(&mut self) -> bool {
        let mut round = std::mem::take(&mut self.next_round);
        round.sort();
        round.dedup();
        self.round = round.into();
        !self.round.is_empty()
    }
}
