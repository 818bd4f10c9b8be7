//! Events, as `GET /fleet/v2/events` returns them.

use serde::{Deserialize, Serialize};

use super::Extensible;
use model::EventKind;

/// Something that happened to a unit or to a machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Event {
    /// When it happened, in milliseconds since the Unix epoch by the clock of the machine that
    /// recorded it.
    pub time: u64,
    /// The revision at which the event was recorded. Later events have higher revisions, even if
    /// the clocks of the machines differ.
    pub revision: i64,
    /// What happened.
    pub kind: Extensible<EventKind>,
    /// The unit; empty if the event is about a machine or summarizes several units.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// How many events this one stands for. 1 unless many similar events happened at once.
    #[serde(skip_serializing_if = "is_one")]
    pub count: usize,
    /// The machine; empty if the event is not about one machine.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// The machine that a unit was moved from.
    #[serde(rename = "fromMachineID", skip_serializing_if = "String::is_empty")]
    pub from_machine_id: String,
    /// Why it happened, in one line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// A state of the cluster's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Revision {
    /// Changes whenever a unit, a machine or the list of events does.
    pub revision: i64,
}

// serde passes references.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_one(count: &usize) -> bool {
    *count <= 1
}

impl Event {
    /// Converts an event of the record that was written at this time, in milliseconds since the
    /// Unix epoch, and at this revision.
    pub fn new(event: &model::Event, written_at: u64, revision: i64) -> Self {
        let milliseconds = event.time.map(|time| u64::try_from(time.as_millis()));
        Event {
            time: milliseconds.and_then(Result::ok).unwrap_or(written_at),
            revision,
            kind: event.kind.into(),
            unit: to_text(event.unit.as_ref()),
            count: event.count,
            machine_id: to_text(event.machine.as_ref()),
            from_machine_id: to_text(event.from_machine.as_ref()),
            reason: event.reason.clone(),
        }
    }

    /// Whether a summary of this kind counts machines instead of units. The name decides, so that
    /// the kinds of later releases are included.
    pub fn is_about_machines(&self) -> bool {
        self.kind.to_string().starts_with("machine-")
    }
}

fn to_text(name: Option<&impl ToString>) -> String {
    name.map(ToString::to_string).unwrap_or_default()
}
