//! Formats journal entries as journalctl does.

use std::borrow::Cow;

use clap::ValueEnum;
use client::JournalEntry;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use model::escape;
use terminal::color::Color;

/// The output modes of journalctl.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum JournalMode {
    /// `Dec 19 17:06:41 m1 sh[77]: hello`, in local time.
    Short,
    /// With the complete date and the time zone.
    ShortFull,
    /// With an ISO 8601 time.
    ShortIso,
    /// With an ISO 8601 time and microseconds.
    ShortIsoPrecise,
    /// With microseconds.
    ShortPrecise,
    /// With the time since the machine's boot.
    ShortMonotonic,
    /// With the seconds since the Unix epoch.
    ShortUnix,
    /// As `short-full`, with the unit in place of the program.
    WithUnit,
    /// All fields.
    Verbose,
    /// The format that systemd-journal-remote reads.
    Export,
    /// One JSON object per line.
    Json,
    /// JSON over several lines.
    JsonPretty,
    /// JSON as server-sent events.
    JsonSse,
    /// JSON as in RFC 7464.
    JsonSeq,
    /// Only the messages.
    Cat,
}

/// The fields that the text modes need.
const TEXT_FIELDS: [&str; 12] = [
    "MESSAGE",
    "PRIORITY",
    "SYSLOG_IDENTIFIER",
    "SYSLOG_PID",
    "UNIT",
    "_BOOT_ID",
    "_COMM",
    "_HOSTNAME",
    "_PID",
    "_SOURCE_MONOTONIC_TIMESTAMP",
    "_SOURCE_REALTIME_TIMESTAMP",
    "_SYSTEMD_UNIT",
];

impl JournalMode {
    /// The name that journalctl has for the mode.
    pub(crate) fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// The fields to request; all of them if there are none.
    pub(crate) fn fields(self) -> Vec<String> {
        use JournalMode::{Export, Json, JsonPretty, JsonSeq, JsonSse, Verbose};
        match self {
            Verbose | Export | Json | JsonPretty | JsonSse | JsonSeq => Vec::new(),
            _ => TEXT_FIELDS.map(str::to_owned).to_vec(),
        }
    }

    /// Whether journalctl prints notes between entries in this mode.
    pub(crate) fn has_notes(self) -> bool {
        self.time_format().is_some() || self == JournalMode::Verbose
    }

    /// How the time is written in a mode that has one line per entry.
    fn time_format(self) -> Option<&'static str> {
        Some(match self {
            JournalMode::Short => "%b %d %H:%M:%S",
            JournalMode::ShortFull | JournalMode::WithUnit => "%a %Y-%m-%d %H:%M:%S %Z",
            JournalMode::ShortIso => "%Y-%m-%dT%H:%M:%S%z",
            JournalMode::ShortIsoPrecise => "%Y-%m-%dT%H:%M:%S%.6f%z",
            JournalMode::ShortPrecise => "%b %d %H:%M:%S%.6f",
            // these two are not dates
            JournalMode::ShortMonotonic | JournalMode::ShortUnix => "",
            _ => return None,
        })
    }
}

/// Formats entries.
pub(crate) struct Formatter {
    pub(crate) mode: JournalMode,
    /// Whether to name the unit instead of the program.
    pub(crate) names_unit: bool,
    /// Whether the output is a terminal, which messages must not control.
    pub(crate) is_terminal: bool,
    /// Whether to color messages by their priority.
    pub(crate) has_colors: bool,
    pub(crate) time_zone: TimeZone,
}

impl Formatter {
    /// Formats an entry, given as a line of the API. Some modes omit entries without a message.
    pub(crate) fn format(&self, line: &str, entry: &JournalEntry) -> Vec<u8> {
        match self.mode {
            JournalMode::Json => format!("{}\n", without_machine(line)).into(),
            JournalMode::JsonSse => format!("data: {}\n\n", without_machine(line)).into(),
            JournalMode::JsonSeq => format!("\x1e{}\n", without_machine(line)).into(),
            JournalMode::JsonPretty => entry.pretty(),
            JournalMode::Export => entry.export(),
            JournalMode::Verbose => self.verbose(entry),
            JournalMode::Cat => match entry.bytes("MESSAGE") {
                Some(message) if self.is_terminal => self.safe(&message).into_bytes(),
                Some(message) => [&*message, b"\n"].concat(),
                None => Vec::new(),
            },
            _ => self.short(entry).unwrap_or_default().into_bytes(),
        }
    }

    /// A message on a terminal, with its line break.
    fn safe(&self, message: &[u8]) -> String {
        format!("{}\n", escape::text(&String::from_utf8_lossy(message)))
    }

    fn short(&self, entry: &JournalEntry) -> Option<String> {
        let message = entry.message()?;
        let mut prefix = self.time(entry, self.mode.time_format()?);
        if let Some(host) = entry.text("_HOSTNAME") {
            prefix += &format!(" {host}");
        }
        prefix += &format!(" {}", self.identifier(entry));
        if let Some(pid) = entry.text("_PID").or_else(|| entry.text("SYSLOG_PID")) {
            prefix += &format!("[{pid}]");
        }
        prefix += ": ";
        let indented = message.replace('\n', &format!("\n{}", " ".repeat(prefix.len())));
        if !self.is_terminal {
            return Some(format!("{prefix}{indented}\n"));
        }
        let priority = entry.text("PRIORITY").and_then(|text| text.parse().ok());
        let color = match priority.unwrap_or(6) {
            0..=3 => Some(Color::Red),
            4 => Some(Color::Yellow),
            5 => Some(Color::Bold),
            6 => None,
            _ => Some(Color::Dim),
        };
        let (prefix, safe) = (escape::cell(&prefix), escape::text(&indented));
        Some(match color.filter(|_| self.has_colors) {
            Some(color) => format!("{prefix}{}\n", color.paint(&safe)),
            None => format!("{prefix}{safe}\n"),
        })
    }

    /// The program or the unit that an entry belongs to.
    fn identifier(&self, entry: &JournalEntry) -> String {
        let fields: &[&str] = match (self.names_unit, self.mode) {
            // messages of systemd about a unit name it in the field UNIT
            (true, _) => &["UNIT", "_SYSTEMD_UNIT"],
            (false, JournalMode::WithUnit) => &["_SYSTEMD_UNIT"],
            (false, _) => &[],
        };
        let fields = fields.iter().chain(&["SYSLOG_IDENTIFIER", "_COMM"]);
        let mut texts = fields.filter_map(|field| entry.text(field));
        texts.next().unwrap_or_else(|| "unknown".to_owned())
    }

    fn verbose(&self, entry: &JournalEntry) -> Vec<u8> {
        let time = self.time(entry, "%a %Y-%m-%d %H:%M:%S%.6f %Z");
        let cursor = entry.text("__CURSOR").unwrap_or_default();
        let mut text = format!("{time} [{cursor}]\n");
        for (name, value) in entry
            .printable_fields()
            .filter(|(name, _)| !name.starts_with("__"))
        {
            text += &format!("    {name}={value}\n");
        }
        if self.is_terminal {
            escape::text(&text).into_owned().into_bytes()
        } else {
            text.into_bytes()
        }
    }

    /// When the entry was logged; if that is unknown, when journald received it.
    fn time(&self, entry: &JournalEntry, format: &str) -> String {
        let micros = |fields: [&str; 2]| -> i64 {
            let mut texts = fields.iter().filter_map(|field| entry.text(field));
            texts.find_map(|text| text.parse().ok()).unwrap_or(0)
        };
        if self.mode == JournalMode::ShortMonotonic {
            let time = micros(["_SOURCE_MONOTONIC_TIMESTAMP", "__MONOTONIC_TIMESTAMP"]);
            return format!("[{:>5}.{:06}]", time / 1_000_000, time % 1_000_000);
        }
        let time = micros(["_SOURCE_REALTIME_TIMESTAMP", "__REALTIME_TIMESTAMP"]);
        if self.mode == JournalMode::ShortUnix {
            return format!("{}.{:06}", time / 1_000_000, time % 1_000_000);
        }
        let timestamp = Timestamp::from_microsecond(time).unwrap_or_default();
        let zoned = timestamp.to_zoned(self.time_zone.clone());
        zoned.strftime(format).to_string()
    }
}

/// The entry as journalctl prints it: the API adds the machine as the first field.
fn without_machine(line: &str) -> Cow<'_, str> {
    let after_name = line.strip_prefix("{\"machineID\":\"");
    match after_name.and_then(|rest| rest.split_once("\",")) {
        Some((_, fields)) => format!("{{{fields}").into(),
        None => line.into(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn format(mode: JournalMode, fields: &str) -> String {
        let line = format!(
            r#"{{"machineID":"m1","__REALTIME_TIMESTAMP":"1797700001000000","_HOSTNAME":"m1","_PID":"77",{fields}}}"#
        );
        let formatter = Formatter {
            mode,
            names_unit: false,
            is_terminal: false,
            has_colors: false,
            time_zone: TimeZone::UTC,
        };
        let entry = JournalEntry::parse(&line).unwrap();
        String::from_utf8(formatter.format(&line, &entry)).unwrap()
    }

    /// The expected texts are the output of journalctl 252.
    #[test]
    fn times_and_names_are_those_of_journalctl() {
        let fields = r#""SYSLOG_IDENTIFIER":"sh","MESSAGE":"hello","_SYSTEMD_UNIT":"web@1.service","__MONOTONIC_TIMESTAMP":"6000000","__CURSOR":"s=1""#;
        for (mode, expected) in [
            (JournalMode::Short, "Dec 19 17:06:41 m1 sh[77]: hello\n"),
            (
                JournalMode::ShortIso,
                "2026-12-19T17:06:41+0000 m1 sh[77]: hello\n",
            ),
            (
                JournalMode::ShortIsoPrecise,
                "2026-12-19T17:06:41.000000+0000 m1 sh[77]: hello\n",
            ),
            (
                JournalMode::ShortPrecise,
                "Dec 19 17:06:41.000000 m1 sh[77]: hello\n",
            ),
            (
                JournalMode::ShortFull,
                "Sat 2026-12-19 17:06:41 UTC m1 sh[77]: hello\n",
            ),
            (
                JournalMode::ShortMonotonic,
                "[    6.000000] m1 sh[77]: hello\n",
            ),
            (
                JournalMode::ShortUnix,
                "1797700001.000000 m1 sh[77]: hello\n",
            ),
            (
                JournalMode::WithUnit,
                "Sat 2026-12-19 17:06:41 UTC m1 web@1.service[77]: hello\n",
            ),
            (JournalMode::Cat, "hello\n"),
        ] {
            assert_eq!(format(mode, fields), expected);
        }
        let json = format(JournalMode::Json, fields);
        assert!(json.starts_with("{\"__REALTIME_TIMESTAMP\":"), "{json}");
        let verbose = format(JournalMode::Verbose, fields);
        let head = "Sat 2026-12-19 17:06:41.000000 UTC [s=1]\n    MESSAGE=hello\n";
        assert!(verbose.starts_with(head), "{verbose}");
    }

    #[test]
    fn messages_are_printed_as_journalctl_does() {
        let indent = " ".repeat("Dec 19 17:06:41 m1 unknown[77]: ".len());
        for (message, expected) in [
            (r#""two\nlines\n""#, format!("two\n{indent}lines")),
            (r#""crlf\r\n""#, "crlf".to_owned()),
            (r#""a\tb""#, "a        b".to_owned()),
            (r#""""#, String::new()),
            // \x1b[31mred\x1b[0m
            (
                "[27,91,51,49,109,114,101,100,27,91,48,109]",
                "red".to_owned(),
            ),
            ("[111,255,107]", "[3B blob data]".to_owned()),
            ("[111,7,107]", "[3B blob data]".to_owned()),
        ] {
            let text = format(JournalMode::Short, &format!("\"MESSAGE\":{message}"));
            let expected = format!("Dec 19 17:06:41 m1 unknown[77]: {expected}\n");
            assert_eq!(text, expected, "{message}");
        }
        assert_eq!(format(JournalMode::Short, r#""PRIORITY":"3""#), "");
        let several = format(JournalMode::Export, r#""KEY":["a","b",[7]]"#);
        assert!(several.contains("KEY=a\nKEY=b\nKEY\n"), "{several}");
    }
}
