//! Prints the last journal lines of a unit that has failed in a deployment.

use std::time::Duration;

use api_types::v2::{JournalRequest, RolloutFailure};
use client::{Client, ClientError, JournalEntry, JournalItem};
use jiff::tz::TimeZone;
use model::stand_in;
use serde_json::Value;
use terminal::output;
use tokio::time::timeout;
use unitfile::UnitName;

use crate::journal_format::{Formatter, JournalMode};

/// How many lines are printed: enough for a stack trace.
const LINES: usize = 30;
/// How many entries are requested. More than [`LINES`], because those of systemd are dropped.
const READ_ENTRIES: u64 = 100;
const TIMEOUT: Duration = Duration::from_secs(3);

/// Prints the lines since `began`, in seconds since the Unix epoch. The failure has been reported
/// already, so a journal that cannot be read is no error.
pub(super) async fn print(client: &Client, failure: &RolloutFailure, began: u64) {
    if failure.machine_id.is_empty() {
        return;
    }
    // the reason begins with the name of a stand-in that has failed in place of the unit
    let named = failure
        .reason
        .split_once(": ")
        .and_then(|(name, _)| UnitName::parse(name).ok());
    let unit = named
        .filter(stand_in::has_name)
        .map_or(failure.unit.clone(), |name| name.to_string());
    if let Ok(Ok(lines)) = timeout(TIMEOUT, read(client, &unit, &failure.machine_id, began)).await
        && !lines.is_empty()
    {
        let last = &lines[lines.len().saturating_sub(LINES)..];
        output::eprint(&format!("Last lines of {unit}:\n{}", last.join("\n")));
    }
}

async fn read(
    client: &Client,
    unit: &str,
    machine: &str,
    began: u64,
) -> Result<Vec<String>, ClientError> {
    let request = JournalRequest {
        units: vec![unit.to_owned()],
        machines: vec![machine.to_owned()],
        lines: Some(READ_ENTRIES),
        fields: ["MESSAGE", "_PID"].map(str::to_owned).into(),
        ..JournalRequest::default()
    };
    let formatter = Formatter {
        mode: JournalMode::Cat,
        names_unit: false,
        is_terminal: true,
        has_colors: false,
        time_zone: TimeZone::UTC,
    };
    let (mut stream, mut lines) = (client.journal(request).await?, Vec::new());
    while let Some(JournalItem::Entry(entry)) = stream.next_item().await? {
        let fields: Value = serde_json::from_str(&entry).unwrap_or_default();
        let time = fields["__REALTIME_TIMESTAMP"]
            .as_str()
            .and_then(|micros| micros.parse().ok());
        let is_from_systemd = fields["_PID"] == "1";
        let is_recent = time.map(Duration::from_micros) >= Some(Duration::from_secs(began));
        if !is_from_systemd && is_recent {
            let message = JournalEntry::parse(&entry)
                .map(|parsed| formatter.format(&entry, &parsed))
                .unwrap_or_default();
            lines.extend(
                String::from_utf8_lossy(&message)
                    .lines()
                    .map(|line| format!("  | {line}")),
            );
        }
    }
    Ok(lines)
}
