//! Events: what happened in the cluster and why, as `fleetctl events` shows it.
//!
//! The leader records an event for each change to the schedule, and an agent for each change to the
//! state of a unit. Events are for people: no code acts on them.

mod cordon;
mod kind;
mod recorder;
mod summary;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use unitfile::UnitName;

use crate::MachineId;
use crate::encoding::{is_default, optional_millis};

pub use kind::{EventKind, EventKindError};
pub use recorder::UnitEventRecorder;
pub use summary::{MAX_UNSUMMARIZED, summarize};

/// The maximum length of a reason, in characters. Longer reasons are truncated.
pub const MAX_REASON_LENGTH: usize = 400;

/// Something that happened to a unit or to a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// The unit; none if the event is about a machine or summarizes several units.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unit: Option<UnitName>,
    /// How many events this one stands for. 1 unless it is a summary.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub count: usize,
    /// The machine; none if the event is not about one machine.
    #[serde(default, skip_serializing_if = "is_default")]
    pub machine: Option<MachineId>,
    /// The machine that a unit was moved from.
    #[serde(default, skip_serializing_if = "is_default")]
    pub from_machine: Option<MachineId>,
    /// Why it happened, in one line; may be empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: String,
    /// When it happened, since the Unix epoch by the clock of the machine that recorded it. None if
    /// that is when the event was written.
    #[serde(with = "optional_millis", default, skip_serializing_if = "is_default")]
    pub time: Option<Duration>,
}

impl Event {
    /// Creates an event of this kind without further details.
    pub fn new(kind: EventKind) -> Self {
        Event {
            kind,
            unit: None,
            count: 1,
            machine: None,
            from_machine: None,
            reason: String::new(),
            time: None,
        }
    }

    /// Creates the event that an operator has asked for something, such as `stop`. `author` is empty if
    /// the client is anonymous.
    pub fn requested(unit: &UnitName, request: &str, author: &str) -> Self {
        let event = Event::new(EventKind::Requested).for_unit(unit);
        match author {
            "" => event.with_reason(request),
            author => event.with_reason(format!("{request} by {author}")),
        }
    }

    /// Sets the unit.
    #[must_use]
    pub fn for_unit(mut self, unit: &UnitName) -> Self {
        self.unit = Some(unit.clone());
        self
    }

    /// Sets the machine.
    #[must_use]
    pub fn on_machine(mut self, machine: &MachineId) -> Self {
        self.machine = Some(machine.clone());
        self
    }

    /// Sets the reason, reduced to one line of at most [`MAX_REASON_LENGTH`] characters.
    #[must_use]
    pub fn with_reason(mut self, reason: impl AsRef<str>) -> Self {
        self.reason = truncate(&reason.as_ref().replace('\n', " "));
        self
    }
}

fn one() -> usize {
    1
}

fn is_one(count: &usize) -> bool {
    *count == 1
}

fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_REASON_LENGTH) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_reason_is_reduced_to_one_truncated_line() {
        let reason = "é\n".repeat(MAX_REASON_LENGTH);
        let event = Event::new(EventKind::Failed).with_reason(reason);
        assert_eq!(event.reason.chars().count(), MAX_REASON_LENGTH + 3);
        assert!(event.reason.starts_with("é é ") && event.reason.ends_with("..."));
    }

    #[test]
    fn short_reason_is_unchanged() {
        let event = Event::new(EventKind::Failed).with_reason("disk full");
        assert_eq!(event.reason, "disk full");
    }
}
