//! The journals and the systemd status of units, on any machine.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};

/// Selects entries of the machines' journals.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct JournalRequest {
    /// The names of units, or patterns. A template stands for its instances.
    pub units: Vec<String>,
    /// A host name whose access log is read instead of the journals of units. Cannot be combined
    /// with `lines`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// The IDs of the machines to ask; all of them if it is empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
    /// Only entries since this time, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Only entries until this time, in milliseconds since the Unix epoch. Cannot be combined with
    /// `lines` or `follow`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// How many of the most recent entries to return from each machine. It must be at least 1,
    /// because `follow` continues after the last entry that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lines: Option<u64>,
    /// Only entries whose message matches this pattern, as in `journalctl --grep`. Cannot be
    /// combined with `lines`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub grep: String,
    /// Only entries with this priority or a more important one, or in a range such as `err..notice`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub priority: String,
    /// Whether the response continues with new entries.
    #[serde(skip_serializing_if = "Not::not")]
    pub follow: bool,
    /// The journal fields to return, however long their values are. By default, the response has
    /// all fields, with `null` for values of more than 4,096 bytes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// By machine ID, the `__CURSOR` of the last entry that was received: the response continues
    /// after it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub after: BTreeMap<String, String>,
}

impl JournalRequest {
    /// Whether entries are selected by their content.
    pub fn has_filter(&self) -> bool {
        !self.grep.is_empty() || !self.priority.is_empty()
    }

    /// Checks a value for [`priority`](Self::priority).
    ///
    /// # Errors
    /// Says what is expected.
    pub fn parse_priority(text: &str) -> Result<String, String> {
        const NAMES: [&str; 8] = [
            "emerg", "alert", "crit", "err", "warning", "notice", "info", "debug",
        ];
        let is_level = |it: &str| NAMES.contains(&it) || matches!(it.as_bytes(), [b'0'..=b'7']);
        if text.splitn(2, "..").all(is_level) {
            return Ok(text.to_owned());
        }
        Err(format!(
            "expected {}, 0 to 7, or a range such as err..notice",
            NAMES.join(", ")
        ))
    }
}

/// A line of a journal response: an entry, an error, or a notice that the stream is idle. An entry
/// also has journal fields that are not listed here, such as `MESSAGE`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JournalLine {
    /// The ID of the machine.
    #[serde(rename = "machineID", skip_serializing_if = "String::is_empty")]
    pub machine_id: String,
    /// The position of the entry in the journal of that machine.
    #[serde(rename = "__CURSOR", skip_serializing_if = "String::is_empty")]
    pub cursor: String,
    /// When journald received the entry, in microseconds since the Unix epoch.
    #[serde(
        rename = "__REALTIME_TIMESTAMP",
        skip_serializing_if = "String::is_empty"
    )]
    pub time: String,
    /// Why entries of the machine are missing. Such a line has no entry.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// Whether there are currently no further entries. Such a line has no entry, only the time.
    #[serde(skip_serializing_if = "Not::not")]
    pub idle: bool,
}

/// What `systemctl status` prints about a unit on one machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct UnitReport {
    /// The exit code: 0 if the unit is active.
    pub exit_code: u8,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stderr: String,
}
