//! `event/<time>-<machine>-<number>`: events, as `fleetctl events` shows them.

use model::{Event, MachineId};
use serde::{Deserialize, Serialize};

use super::{DecodeError, Record, Text};

/// Written in the transaction that causes the events. The leader deletes the
/// oldest records.
///
/// The events stay in JSON until they are needed: one that is malformed does not hide the others.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Events(Vec<serde_json::Value>);

/// Identifies a record of events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EventId {
    /// Milliseconds since the Unix epoch, by the writer's clock.
    pub(crate) time: u64,
    /// The writer.
    pub(crate) machine: MachineId,
    /// Distinguishes records that one machine writes in the same millisecond. At most six digits.
    pub(crate) number: u32,
}

impl Record for Events {
    const PREFIX: &'static str = "event/";
    type Id = EventId;
}

impl Events {
    /// Encodes events.
    pub(crate) fn new(events: &[Event]) -> Self {
        let to_json = |event| serde_json::to_value(event).unwrap_or_default();
        Events(events.iter().map(to_json).collect())
    }

    /// Decodes each event.
    pub(crate) fn decode_each(self) -> impl Iterator<Item = Result<Event, DecodeError>> {
        let decode = |json| Ok(serde_json::from_value(json)?);
        self.0.into_iter().map(decode)
    }
}

impl Text for EventId {
    fn parse(text: &str) -> Result<Self, DecodeError> {
        let (time, rest) = text.split_once('-').ok_or("expected a time")?;
        let (machine, number) = rest.rsplit_once('-').ok_or("expected a number")?;
        Ok(EventId {
            time: time.parse()?,
            machine: MachineId::parse(machine)?,
            number: number.parse()?,
        })
    }

    fn format(&self) -> String {
        format!("{:014}-{}-{:06}", self.time, self.machine, self.number)
    }
}
