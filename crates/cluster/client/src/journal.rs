//! The journals and the systemd status of units, from all machines.

use std::collections::VecDeque;

use api_types::v2::{JournalLine, JournalRequest, UnitReport};
use hyper::Method;

use crate::client::percent_encode;
use crate::json_lines::{Lines, StreamEnd};
use crate::reconnect::reopen;
use crate::{Client, ClientError};

const JOURNAL: &str = "/fleet/v2/journal";

/// How much later than entries of other machines an entry may arrive, in milliseconds.
const MAX_DELAY: u64 = 10_000;

/// What the journals have next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JournalItem {
    /// An entry, as `journalctl -o json` prints it and with the field `machineID`. Has no line
    /// break.
    Entry(String),
    /// Entries of a machine are missing.
    Missing {
        /// The ID of the machine.
        machine_id: String,
        /// Why they are missing.
        error: String,
    },
    /// There are currently no further entries.
    Idle,
}

/// Journal entries in the order of their times. If the connection is lost, the stream continues
/// after the last entry of each machine.
pub struct JournalStream {
    client: Client,
    /// Selects the entries after those that were received.
    request: JournalRequest,
    lines: Lines,
    items: VecDeque<JournalItem>,
}

impl Client {
    /// Opens a stream of journal entries.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn journal(&self, request: JournalRequest) -> Result<JournalStream, ClientError> {
        Ok(JournalStream {
            client: self.clone(),
            lines: self.open_journal(&request).await?,
            request,
            items: VecDeque::new(),
        })
    }

    async fn open_journal(&self, request: &JournalRequest) -> Result<Lines, ClientError> {
        let body = serde_json::to_vec(request).ok();
        self.open_lines(Method::POST, JOURNAL, body).await
    }

    /// Returns what `systemctl status` prints about a unit on a machine.
    ///
    /// # Errors
    /// If the request fails, or the machine does not answer.
    pub async fn unit_report(
        &self,
        unit: &str,
        machine_id: &str,
        color: bool,
    ) -> Result<UnitReport, ClientError> {
        let (unit, machine) = (percent_encode(unit), percent_encode(machine_id));
        let color = if color { "&color=1" } else { "" };
        let path = format!("/fleet/v2/units/{unit}/status?machine={machine}{color}");
        self.get_slowly(&path).await
    }
}

impl JournalStream {
    /// Waits for the next item. Returns `None` at the end, which a followed journal does not have.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    pub async fn next(&mut self) -> Result<Option<JournalItem>, ClientError> {
        loop {
            if let Some(item) = self.items.pop_front() {
                return Ok(Some(item));
            }
            match self.lines.receive().await {
                Ok(text) => {
                    for line in text.split(|byte| *byte == b'\n') {
                        self.process(line);
                    }
                }
                Err(StreamEnd::Complete) if !self.request.follow => return Ok(None),
                Err(_) => self.reopen().await?,
            }
        }
    }

    fn process(&mut self, line: &[u8]) {
        let (Ok(fields), Ok(text)) = (
            serde_json::from_slice::<JournalLine>(line),
            std::str::from_utf8(line),
        ) else {
            // an empty line, or one that a later version may add
            return;
        };
        if fields.error.is_empty() {
            self.continue_after(&fields);
        }
        self.items.push_back(match fields {
            JournalLine { idle: true, .. } => JournalItem::Idle,
            JournalLine { error, .. } if error.is_empty() => JournalItem::Entry(text.to_owned()),
            JournalLine {
                machine_id, error, ..
            } => JournalItem::Missing { machine_id, error },
        });
    }

    /// Selects what comes after a line, for the next connection. A machine that has sent no entry
    /// yet has no cursor: it continues a little before the time of the line.
    fn continue_after(&mut self, line: &JournalLine) {
        let request = &mut self.request;
        if !line.cursor.is_empty() {
            let cursor = line.cursor.clone();
            request.after.insert(line.machine_id.clone(), cursor);
        }
        let micros = line.time.parse::<u64>().ok();
        let since = micros.map(|micros| (micros / 1000).saturating_sub(MAX_DELAY));
        request.since = request.since.max(since);
        request.lines = None;
    }

    async fn reopen(&mut self) -> Result<(), ClientError> {
        let open = || self.client.open_journal(&self.request);
        self.lines = reopen(&self.client, open).await?;
        Ok(())
    }
}
