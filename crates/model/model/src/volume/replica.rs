//! What a machine publishes about its replica of a volume.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::State;
use crate::encoding::{is_default, millis, optional_millis};

/// The record `replica/<machine>/<volume>`: a snapshot that is on the machine's disk. It exists while
/// the machine is registered.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Replica {
    /// See [`State::origin`].
    #[serde(skip_serializing_if = "is_default")]
    pub origin: u64,
    /// See [`State::branch`].
    #[serde(skip_serializing_if = "is_default")]
    pub branch: u64,
    /// The generation of the snapshot; 0 if the machine has none.
    pub generation: u64,
    /// The number of the snapshot. A later one has a higher number.
    pub snapshot: u64,
    /// The replica has all writes before this time, since the Unix epoch.
    #[serde(with = "millis")]
    pub complete_until: Duration,
    /// Whether the holder keeps confirming that nothing was written since.
    #[serde(skip_serializing_if = "is_default")]
    pub current: bool,
    /// While the holder is down: for how long it ran without this replica getting its writes.
    #[serde(with = "optional_millis", skip_serializing_if = "is_default")]
    pub loss: Option<Duration>,
    /// Why the machine gets no further snapshots.
    #[serde(skip_serializing_if = "is_default")]
    pub problem: String,
    /// Whether the snapshot equals the holder's.
    #[serde(skip_serializing_if = "is_default")]
    pub fidelity: Fidelity,
}

/// Whether a snapshot equals the holder's, the worst case first. Releases up to 1.6.0 could send
/// zeros in place of data, so what they have written is compared once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fidelity {
    /// It differs or cannot be read, or it is based on such a snapshot.
    Different,
    /// It has not been compared.
    #[default]
    Unknown,
    /// It has been compared, or only later releases have written it.
    Exact,
}

impl Replica {
    /// The state of the snapshot, if the machine has one.
    pub fn state(&self) -> Option<State> {
        (self.generation > 0).then_some(State {
            origin: self.origin,
            generation: self.generation,
            branch: self.branch,
            snapshot: self.snapshot,
        })
    }

    /// Whether the snapshot is known to differ from the holder's, so that it protects nothing.
    pub fn differs(&self) -> bool {
        self.fidelity == Fidelity::Different
    }

    /// Describes a snapshot that has all writes before a time.
    pub fn of(state: State, complete_until: Duration) -> Replica {
        Replica {
            origin: state.origin,
            generation: state.generation,
            branch: state.branch,
            snapshot: state.snapshot,
            complete_until,
            ..Replica::default()
        }
    }

    /// The period of writes that a failover to this replica may lose: the measured loss while the holder
    /// is down, and otherwise the age.
    pub(super) fn possible_loss(&self, now: Duration) -> Duration {
        self.loss.unwrap_or(self.age(now))
    }

    /// How long ago the replica was last known to have all writes.
    pub fn age(&self, now: Duration) -> Duration {
        if self.current {
            Duration::ZERO
        } else {
            now.saturating_sub(self.complete_until)
        }
    }
}
