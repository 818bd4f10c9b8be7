//! The operation in progress on a unit, the failure of the previous one, and the time of the next.

use std::sync::Arc;
use std::time::Duration;

use unitfile::Hash;

use crate::failure::{Failure, FailureKind};
use crate::intent::Intent;
use crate::time::Pauses;
use crate::version::Version;

const RETRY_PAUSES: Pauses = Pauses {
    first: Duration::from_millis(400),
    longest: Duration::from_secs(45),
};

/// Actions whose result is outstanding. A unit has one operation at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    Prepare(Hash),
    Fetch(Hash),
    Stop,
    RestartUnhealthy,
    /// The unit is part of the batch.
    Change {
        write: Option<Arc<Version>>,
        then_start: bool,
    },
    /// The batch has succeeded, and the next plan starts the unit.
    ReadyToStart,
    Start {
        /// Whether the machine's lease has expired since.
        is_revoked: bool,
    },
}

/// The latest attempt to bring a unit closer to its intent.
#[derive(Debug, Default)]
pub(crate) struct Attempt {
    pub(crate) operation: Option<Operation>,
    /// The intent for which the latest operation began.
    pub(crate) intent: Intent,
    /// Kept until an operation succeeds or the intent changes.
    pub(crate) failure: Option<Failure>,
    /// The end of the pause after the failure.
    retry_at: Duration,
    /// The failures in a row before it. Waits and real failures are counted apart.
    repetitions: u32,
}

impl Attempt {
    pub(crate) fn begin(&mut self, operation: Operation, intent: Intent) {
        self.operation = Some(operation);
        self.intent = intent;
    }

    pub(crate) fn succeed(&mut self) {
        self.operation = None;
        self.failure = None;
    }

    pub(crate) fn fail(&mut self, failure: Failure, now: Duration) {
        let waits = failure.wait().is_some();
        self.repetitions = match &self.failure {
            Some(previous) if previous.wait().is_some() == waits => {
                self.repetitions.saturating_add(1)
            }
            _ => 0,
        };
        let pauses = if waits { Pauses::WAITING } else { RETRY_PAUSES };
        self.retry_at = now + pauses.after(self.repetitions);
        self.operation = None;
        self.failure = Some(failure);
    }

    /// Whether an operation changes the unit in systemd or on the disk.
    pub(crate) fn is_changing(&self) -> bool {
        !matches!(
            self.operation,
            None | Some(Operation::Prepare(_) | Operation::Fetch(_))
        )
    }

    /// Whether systemd has been asked for a start, and has not replied yet.
    pub(crate) fn is_starting(&self) -> bool {
        matches!(self.operation, Some(Operation::Start { .. }))
    }

    /// Whether the operation is a start that systemd has not accepted yet, or prepares one.
    pub(crate) fn leads_to_start(&self) -> bool {
        match self.operation {
            Some(Operation::Change { then_start, .. }) => then_start,
            Some(Operation::ReadyToStart | Operation::Start { .. }) => true,
            Some(
                Operation::Prepare(_)
                | Operation::Fetch(_)
                | Operation::Stop
                | Operation::RestartUnhealthy,
            )
            | None => false,
        }
    }

    /// Returns the earliest time of the next attempt; none if there is none for this intent.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        match &self.failure {
            None => Some(Duration::ZERO),
            // give up after a permanent failure, except for a removal, which nothing else would
            // complete
            Some(failure)
                if failure.kind == FailureKind::Permanent && self.intent.hash().is_some() =>
            {
                None
            }
            Some(_) => Some(self.retry_at),
        }
    }

    /// Ends the pause if the failure was that another unit is missing.
    pub(crate) fn retry_if_unit_was_missing(&mut self) {
        if self.failed_with(&FailureKind::MissingUnit) {
            self.retry_at = Duration::ZERO;
        }
    }

    pub(crate) fn failed_with(&self, kind: &FailureKind) -> bool {
        self.failure
            .as_ref()
            .is_some_and(|failure| failure.kind == *kind)
    }
}
