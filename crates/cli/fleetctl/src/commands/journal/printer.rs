//! Prints journal entries. With `--lines=N`, past entries are buffered until all have arrived, and
//! only the last N are printed.

use std::collections::VecDeque;
use std::io::IsTerminal;

use jiff::tz::TimeZone;
use terminal::{color, output};

use super::Options;
use crate::journal_format::Formatter;

/// Prints the entries of all machines.
pub(super) struct Printer {
    formatter: Formatter,
    is_following: bool,
    is_reversed: bool,
    /// Past entries that are not printed yet. For `--lines=10`, three machines send up to 30
    /// entries, of which the last 10 remain here.
    past: VecDeque<String>,
    /// How many entries `past` keeps. `None` if entries are printed as they arrive: there is no
    /// limit, or the past entries have been printed.
    max_past: Option<usize>,
    has_entries: bool,
    /// The boot of the last entry.
    boot: Option<Boot>,
    has_several_machines: bool,
}

struct Boot {
    machine: String,
    id: String,
}

impl Printer {
    /// `lines` is the number of past entries to print; all if `None`.
    pub(super) fn new(options: &Options, lines: Option<u64>, several_units: bool) -> Self {
        let is_terminal = std::io::stdout().is_terminal();
        Printer {
            formatter: Formatter {
                mode: options.output,
                names_unit: is_terminal && several_units,
                is_terminal,
                has_colors: color::is_enabled(),
                time_zone: if options.utc {
                    TimeZone::UTC
                } else {
                    TimeZone::system()
                },
            },
            is_following: options.follow,
            is_reversed: options.reverse,
            past: VecDeque::new(),
            max_past: lines
                .or(options.reverse.then_some(u64::MAX))
                .map(|lines| usize::try_from(lines).unwrap_or(usize::MAX)),
            has_entries: false,
            boot: None,
            has_several_machines: false,
        }
    }

    /// Whether there were any entries.
    pub(super) fn has_entries(&self) -> bool {
        self.has_entries
    }

    /// Adds a line of the API. Returns `false` if stdout has been closed.
    pub(super) fn add(&mut self, line: String) -> bool {
        self.has_entries = true;
        let Some(max_past) = self.max_past else {
            return output::write_bytes(&self.format(&line));
        };
        self.past.push_back(line);
        if self.past.len() > max_past {
            self.past.pop_front();
        }
        true
    }

    /// Prints the past entries. Returns `false` if stdout has been closed.
    pub(super) fn finish_past(&mut self) -> bool {
        // in reverse order, nothing can be printed before the end
        self.is_reversed || self.print_past()
    }

    fn print_past(&mut self) -> bool {
        self.max_past = None;
        let mut past = Vec::from(std::mem::take(&mut self.past));
        if self.is_reversed {
            past.reverse();
        }
        let text: Vec<u8> = past.iter().flat_map(|line| self.format(line)).collect();
        text.is_empty() || output::write_bytes(&text)
    }

    /// Prints what is left at the end of the journal.
    pub(super) fn finish(&mut self) {
        self.print_past();
        if !self.has_entries && !self.is_following && self.formatter.mode.has_notes() {
            output::print("-- No entries --");
        }
    }

    fn format(&mut self, line: &str) -> Vec<u8> {
        let Some(entry) = client::JournalEntry::parse(line) else {
            return Vec::new();
        };
        let mut text = self.note_boot(&entry);
        text.extend(self.formatter.format(line, &entry));
        text
    }

    /// Returns journalctl's line `-- Boot ID --` if `entry` begins another boot. Returns nothing
    /// once a second machine has appeared, because the boots of several machines overlap.
    fn note_boot(&mut self, entry: &client::JournalEntry) -> Vec<u8> {
        if self.has_several_machines || !self.formatter.mode.has_notes() {
            return Vec::new();
        }
        let (machine, boot) = (
            &entry.machine_id,
            entry.text("_BOOT_ID").unwrap_or_default(),
        );
        let previous = self.boot.replace(Boot {
            machine: machine.clone(),
            id: boot.clone(),
        });
        match previous {
            Some(previous) if previous.machine != *machine => {
                self.has_several_machines = true;
                Vec::new()
            }
            Some(previous) if previous.id != boot => format!("-- Boot {boot} --\n").into(),
            _ => Vec::new(),
        }
    }
}
