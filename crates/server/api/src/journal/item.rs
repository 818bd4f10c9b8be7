//! What a journal has next, and how it is written as a line.

use api_types::v2::JournalLine;
use hyper::body::Bytes;
use model::MachineId;

use crate::clock;

/// What a journal has next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Item {
    /// An entry.
    Entry(Entry),
    /// There are currently no further entries.
    Idle,
    /// Entries are missing for this reason.
    Error(String),
}

/// An entry of a journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// When journald received it, in microseconds since the Unix epoch.
    pub(crate) time: u64,
    /// Its position in the journal of its machine.
    pub(crate) cursor: String,
    /// The entry as journalctl prints it: a JSON object and a line break.
    pub(crate) json: Bytes,
}

impl Item {
    /// Reads a line of journalctl or of another member.
    pub(super) fn parse(line: Bytes) -> Item {
        match serde_json::from_slice::<JournalLine>(&line) {
            Ok(fields) if fields.idle => Item::Idle,
            Ok(fields) if !fields.error.is_empty() => Item::Error(fields.error),
            // only this machine says where an entry comes from
            Ok(fields) if fields.machine_id.is_empty() && line.starts_with(b"{") => {
                Item::Entry(Entry {
                    time: fields.time.parse().unwrap_or(0),
                    cursor: fields.cursor,
                    json: line,
                })
            }
            Ok(_) => Item::Error("malformed entry".to_owned()),
            Err(error) => Item::Error(format!("malformed entry: {error}")),
        }
    }
}

/// Adds the machine to an entry.
pub(super) fn with_machine(machine: &MachineId, json: &[u8]) -> Vec<u8> {
    // the characters of a machine ID need no escapes
    let mut line = format!("{{\"machineID\":\"{machine}\",").into_bytes();
    line.extend_from_slice(json.get(1..).unwrap_or_default());
    line
}

/// A line that says why entries are missing.
pub(super) fn error_line(machine: Option<&MachineId>, error: String) -> Vec<u8> {
    encode(&JournalLine {
        machine_id: machine.map(MachineId::to_string).unwrap_or_default(),
        error,
        ..JournalLine::default()
    })
}

/// A line that says that there are currently no further entries.
pub(super) fn idle_line() -> Vec<u8> {
    encode(&JournalLine {
        time: clock::unix_time().as_micros().to_string(),
        idle: true,
        ..JournalLine::default()
    })
}

fn encode(fields: &JournalLine) -> Vec<u8> {
    // a struct of strings can always be encoded
    let mut line = serde_json::to_vec(fields).unwrap_or_default();
    line.push(b'\n');
    line
}
