//! Which states of a volume descend from which. No clock takes part in that.
//!
//! Each generation begins at a state of an earlier one, or with other data, like a timeline of
//! PostgreSQL. Here generation 2 has failed over to snapshot 8, so snapshot 9 has *diverged*:
//!
//! ```text
//! generation 1   7 ── 8 ── 9
//!                      ╲
//! generation 2          10 ── 11
//! ```

use serde::{Deserialize, Serialize};

/// The most generations that a lineage names. A state of an earlier one counts as diverged.
const MAX_GENERATIONS: usize = 32;

/// A point in the history of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// See [`VolumeRecord::origin`](super::VolumeRecord::origin); 0 in a snapshot from 1.3.0.
    pub origin: u64,
    /// See [`VolumeRecord::generation`](super::VolumeRecord::generation).
    pub generation: u64,
    /// Tells two generations with the same number apart, which restored records can cause; 0 if
    /// 1.3.0 has begun the generation or stored the state.
    pub branch: u64,
    /// The number of a snapshot, or [`State::END`]. A later snapshot has a higher number.
    pub snapshot: u64,
}

impl State {
    /// Stands for all writes of a generation.
    pub const END: u64 = u64::MAX;

    /// Another point of the same generation.
    pub fn at(self, snapshot: u64) -> State {
        State { snapshot, ..self }
    }

    /// Whether `other` is this state, or an earlier one of the same generation.
    ///
    /// An `origin` or `branch` of 0 in `other` is unknown, and matches any.
    pub fn includes(self, other: State) -> bool {
        self.generation == other.generation
            && [0, self.origin].contains(&other.origin)
            && [0, self.branch].contains(&other.branch)
            && self.snapshot >= other.snapshot
    }
}

/// A state with its ancestors: the last point of each generation that has led to it, in order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lineage(Vec<State>);

impl Lineage {
    /// The state whose lineage this is.
    pub fn tip(&self) -> State {
        self.0.last().copied().unwrap_or_default()
    }

    /// Whether the tip descends from no other state, as after a restore.
    pub fn is_root(&self) -> bool {
        self.0.len() == 1
    }

    /// Whether the tip is `state`, or descends from it.
    pub fn includes(&self, state: State) -> bool {
        self.0.iter().any(|end| end.includes(state))
    }

    /// Whether a directory that a move has left behind without a recorded state counts as an
    /// ancestor. Its generation is unknown, so the lineage must begin with a generation from 1.3.0,
    /// and skip none since.
    pub(super) fn includes_unlabeled_moves(&self) -> bool {
        self.0.first().is_some_and(|oldest| oldest.branch == 0)
            && self
                .0
                .windows(2)
                .all(|pair| pair[0].generation + 1 == pair[1].generation)
    }

    /// The state of a snapshot of the tip's generation, or of one that has led to it.
    pub fn snapshot(&self, generation: u64, number: u64) -> Option<State> {
        let end = self.0.iter().find(|state| state.generation == generation)?;
        Some(end.at(number))
    }

    /// The latest generation whose writes the next one has not taken over: a restore, an adoption or a
    /// failover has replaced it.
    pub fn replaced_generation(&self) -> Option<u64> {
        let is_complete = |generation| {
            self.0
                .iter()
                .any(|state| (state.generation, state.snapshot) == (generation, State::END))
        };
        (1..self.tip().generation).rfind(|generation| !is_complete(*generation))
    }

    /// Returns the lineage of `state`: this lineage, cut off at that state. If its generation is
    /// not in this lineage, the result has no ancestors.
    ///
    /// In the module's example, the lineage of snapshot 11 is `[8, 11]`. Cut off at 10, it is
    /// `[8, 10]`, and cut off at 7, it is `[7]`.
    pub fn of(&self, state: State) -> Lineage {
        // with snapshot 0, `includes` tests only whether the generation is the same
        let Some(index) = self.0.iter().position(|end| end.includes(state.at(0))) else {
            return Lineage(vec![state]);
        };
        Lineage([&self.0[..index], &[self.0[index].at(state.snapshot)]].concat())
    }

    /// The lineage of the new generation `tip`, which continues from `base`. Without a base, as
    /// after a restore, it has no ancestors.
    pub fn fork(&self, base: Option<State>, tip: State) -> Lineage {
        let mut states = base.map(|base| self.of(base).0).unwrap_or_default();
        states.push(tip);
        Lineage(states.split_off(states.len().saturating_sub(MAX_GENERATIONS)))
    }
}
