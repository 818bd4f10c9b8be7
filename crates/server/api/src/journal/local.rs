//! The journal of this machine, which journalctl reads.

use std::io;
use std::time::Duration;

use agent::UnitHistory;
use futures_util::FutureExt;
use os::program;
use systemd::{JournalQuery, Tools};
use tokio::process::ChildStdout;
use tokio::task::unconstrained;

use super::access::AccessFilter;
use super::item::Item;
use super::lines::{Line, LineReader};
use super::readers::Reader;
use crate::clock;

/// How long journalctl may take to end after it has closed its output.
const END_TIMEOUT: Duration = Duration::from_secs(20);

/// Entries of this machine's journal.
///
/// journalctl does not tell where the past entries end if it follows the journal. It therefore runs
/// twice: for the past entries, and then for new ones.
pub(super) struct LocalJournal {
    tools: Tools,
    filter: AccessFilter,
    /// Selects the entries after those that were returned.
    query: JournalQuery,
    process: Process,
    /// Entries before this time, since the Unix epoch, are skipped. journalctl cannot select the last
    /// entries since a time.
    skip_before: Option<Duration>,
    /// When the first process was started, since the Unix epoch.
    started: Duration,
    /// Whether the process follows the journal.
    is_following: bool,
    /// Whether the last item was [`Item::Idle`].
    is_idle: bool,
    _reader: Reader,
}

struct Process {
    child: program::Process,
    lines: LineReader<ChildStdout>,
}

impl LocalJournal {
    /// Opens the journal. `client` is the reader's name, as it appears in messages.
    pub(super) fn open(
        tools: Tools,
        history: UnitHistory,
        mut query: JournalQuery,
        client: &str,
    ) -> io::Result<Self> {
        let reader = Reader::admit(client)?;
        let filter = AccessFilter::new(history, &mut query);
        let past = JournalQuery {
            follow: false,
            ..query.clone()
        };
        let started = clock::unix_time();
        Ok(LocalJournal {
            process: Process::start(&tools, &past)?,
            skip_before: past.since.filter(|_| past.selects_last_lines()),
            tools,
            filter,
            query,
            started,
            is_following: false,
            is_idle: false,
            _reader: reader,
        })
    }

    /// Waits for the next item. Returns `None` at the end.
    pub(super) async fn next(&mut self) -> io::Result<Option<Item>> {
        loop {
            let item = self.read_next().await?;
            let (Some(Item::Entry(entry)), Some(since)) = (&item, self.skip_before) else {
                return Ok(item);
            };
            if Duration::from_micros(entry.time) >= since {
                self.skip_before = None;
                return Ok(item);
            }
        }
    }

    async fn read_next(&mut self) -> io::Result<Option<Item>> {
        let item = loop {
            let line = match unconstrained(self.process.lines.next()).now_or_never() {
                Some(line) => line?,
                // No line is ready. That means idle only while following: before that, journalctl
                // may still be searching for past entries.
                None if self.is_following && !self.is_idle => {
                    self.is_idle = true;
                    return Ok(Some(Item::Idle));
                }
                None => self.process.lines.next().await?,
            };
            match line {
                Some(Line::Complete(line)) => {
                    if let Some(line) = self.filter.apply(line) {
                        break Item::parse(line);
                    }
                }
                Some(Line::TooLong) => {
                    break Item::Error("skipped an entry of more than 1 MiB".to_owned());
                }
                None => return self.end_process().await,
            }
        };
        self.is_idle = false;
        if let Item::Entry(entry) = &item {
            self.query.after = Some(entry.cursor.clone());
        }
        Ok(Some(item))
    }

    /// Continues after the end of journalctl. Returns `None` at the end of the journal.
    async fn end_process(&mut self) -> io::Result<Option<Item>> {
        self.process.finish(&self.query).await?;
        if self.is_following {
            return Err(io::Error::other("journalctl ended"));
        }
        if !self.query.follow {
            return Ok(None);
        }
        self.follow()?;
        Ok(Some(Item::Idle))
    }

    /// Continues with the entries that are new since the first process has ended.
    fn follow(&mut self) -> io::Result<()> {
        // if the first process returned no entry, there is no cursor, so continue from its start
        self.query.since = self.query.since.max(Some(self.started));
        self.process = Process::start(&self.tools, &self.query)?;
        self.is_following = true;
        self.is_idle = true;
        Ok(())
    }
}

impl Process {
    fn start(tools: &Tools, query: &JournalQuery) -> io::Result<Self> {
        let mut child = tools.read_journal(query)?;
        let stdout = child.take_output()?;
        Ok(Process {
            child,
            lines: LineReader::new(stdout),
        })
    }

    /// Waits for the end of the process. Returns its messages if it failed.
    async fn finish(&mut self, query: &JournalQuery) -> io::Result<()> {
        let ended = self.child.wait(END_TIMEOUT).await?;
        let (status, messages) = (ended.status, ended.message());
        let has_no_match =
            !query.grep.is_empty() && status.code() == Some(1) && messages.is_empty();
        if status.success() || has_no_match {
            Ok(())
        } else {
            Err(io::Error::other(format!(
                "journalctl failed ({status}): {messages}"
            )))
        }
    }
}
