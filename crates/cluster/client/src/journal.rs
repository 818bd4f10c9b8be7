//! The journals of units, from all machines.

use api_types::v2::{JournalLine, JournalRequest};

use crate::json_lines::Lines;
use crate::watch::Cursor;
use crate::{Client, ClientError, Watch};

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

struct JournalCursor {
    client: Client,
    /// Selects the entries after those that were received.
    request: JournalRequest,
}

impl Client {
    /// Streams journal entries in the order of their times. If the connection is lost, the stream
    /// continues after the last entry of each machine.
    ///
    /// # Errors
    /// If the request fails.
    #[boxed::future]
    pub async fn journal(
        &self,
        request: JournalRequest,
    ) -> Result<Watch<JournalItem>, ClientError> {
        let client = self.clone();
        Watch::open(self, JournalCursor { client, request }).await
    }
}

impl Cursor for JournalCursor {
    type Item = JournalItem;

    async fn open(&self) -> Result<Lines, ClientError> {
        let route = self.client.post::<JournalLine>("/journal");
        route.json(&self.request).lines().await
    }

    fn read(&mut self, lines: &[u8]) -> Vec<JournalItem> {
        let lines = lines.split(|byte| *byte == b'\n');
        lines.filter_map(|line| self.item(line)).collect()
    }

    fn has_end(&self) -> bool {
        !self.request.follow
    }
}

impl JournalCursor {
    /// `None` for an empty line, or one that a later version may add.
    fn item(&mut self, line: &[u8]) -> Option<JournalItem> {
        let text = str::from_utf8(line).ok()?;
        let fields: JournalLine = serde_json::from_str(text).ok()?;
        if !fields.error.is_empty() {
            let (machine_id, error) = (fields.machine_id, fields.error);
            return Some(JournalItem::Missing { machine_id, error });
        }
        self.continue_after(&fields);
        Some(if fields.idle {
            JournalItem::Idle
        } else {
            JournalItem::Entry(text.to_owned())
        })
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
}
