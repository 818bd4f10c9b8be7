//! Why an action on a unit did not succeed, in a line that `fleetctl status` shows.

use crate::wait::Wait;

/// An action that did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// What failed and why, in one line.
    pub problem: String,
    /// What that means for the next attempt.
    pub kind: FailureKind,
}

/// What a failure means for the next attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureKind {
    /// Nothing is wrong: the action has found a reason to wait.
    Waiting(Wait),
    /// Another attempt may succeed.
    Transient,
    /// This machine cannot write unit files, which affects other units as well.
    Unwritable,
    /// The machine lacks something that the version needs, and must fetch it again.
    NotFetched,
    /// The action needs another unit on this machine, and succeeds as soon as that is there.
    MissingUnit,
    /// The action fails until the unit's intent changes.
    Permanent,
}

impl Failure {
    /// Creates a failure of any kind.
    pub fn new(kind: FailureKind, problem: impl Into<String>) -> Failure {
        let problem = problem.into();
        Failure { problem, kind }
    }

    /// Creates a failure after which another attempt may succeed.
    pub fn transient(problem: impl Into<String>) -> Failure {
        Failure::new(FailureKind::Transient, problem)
    }

    /// Creates a failure that lasts until the unit's intent changes.
    pub fn permanent(problem: impl Into<String>) -> Failure {
        Failure::new(FailureKind::Permanent, problem)
    }

    /// Returns the reason to wait, if nothing is wrong.
    pub fn wait(&self) -> Option<&Wait> {
        match &self.kind {
            FailureKind::Waiting(wait) => Some(wait),
            _ => None,
        }
    }
}

impl From<Wait> for Failure {
    fn from(wait: Wait) -> Failure {
        Failure {
            problem: wait.to_string(),
            kind: FailureKind::Waiting(wait),
        }
    }
}
