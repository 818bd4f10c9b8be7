//! Reads the canonical form, which [`UnitFile`](crate::UnitFile) prints.
//!
//! Records, hashes and the API contain this form. Its rules are those of fleet 1.0 and must not
//! change: otherwise a stored unit would have other options or another hash. They differ from those
//! of systemd in continued lines, where any backslash at the end of a line continues it, also in a
//! comment.

use crate::{MAX_LINE_LENGTH, ParseError, ParseErrorKind, UnitOption};

/// Reads the options of a printed unit file.
pub(crate) fn parse(text: &str) -> Result<Vec<UnitOption>, ParseError> {
    check_lines(text)?;
    let mut reader = Reader {
        rest: text,
        line: 1,
    };
    let mut section = None;
    let mut options = Vec::new();
    while let Some(first) = reader.skip_white_space() {
        match (first, section) {
            ('[', _) => section = Some(reader.read_section()?),
            (_, Some(section)) if !"#;".contains(first) => {
                options.push(reader.read_option(section)?);
            }
            _ => return Err(reader.error(ParseErrorKind::NoAssignment)),
        }
    }
    Ok(options)
}

/// Whether a value can be printed and read again.
pub(crate) fn is_read_back(value: &str) -> bool {
    let text = format!("[S]\nA={value}\n");
    parse(&text).is_ok_and(|options| matches!(&options[..], [option] if option.value == value))
}

/// Refuses options that would not survive printing: a line feed in a name could inject options, and
/// a backslash at the end of a value would swallow the next line.
pub(crate) fn check_round_trip(sections: &[(&str, Vec<&UnitOption>)]) -> Result<(), ParseError> {
    let mut line = 1;
    for (section, options) in sections {
        line += 1 + count_line_feeds(section);
        for option in options {
            check_option_round_trip(option, line)?;
            line += 1 + count_line_feeds(&option.name) + count_line_feeds(&option.value);
        }
        line += 1;
    }
    Ok(())
}

/// Checks that the option parses to itself. `line` is its line number in the printed file.
fn check_option_round_trip(option: &UnitOption, line: usize) -> Result<(), ParseError> {
    let UnitOption {
        section,
        name,
        value,
    } = option;
    let text = format!("[{section}]\n{name}={value}\n");
    let parsed = parse(&text).map_err(|error| ParseError { line, ..error })?;
    if parsed == [option.clone()] {
        return Ok(());
    }
    let kind = ParseErrorKind::NotReadBack {
        section: section.clone(),
        name: name.clone(),
    };
    Err(ParseError { line, kind })
}

fn check_lines(text: &str) -> Result<(), ParseError> {
    for (index, line) in text.split('\n').enumerate() {
        let error = |kind| ParseError {
            line: index + 1,
            kind,
        };
        if line.len() > MAX_LINE_LENGTH {
            return Err(error(ParseErrorKind::LineTooLong));
        }
        if line.contains('\0') {
            return Err(error(ParseErrorKind::Nul));
        }
    }
    Ok(())
}

struct Reader<'a> {
    /// The text that has not been read yet.
    rest: &'a str,
    /// The line number at the beginning of `rest`.
    line: usize,
}

impl<'a> Reader<'a> {
    /// Skips white space, and returns the character after it.
    fn skip_white_space(&mut self) -> Option<char> {
        self.take(self.rest.len() - self.rest.trim_start().len());
        self.rest.chars().next()
    }

    fn read_section(&mut self) -> Result<&'a str, ParseError> {
        let Some(end) = self.rest.find(']') else {
            return Err(self.error(ParseErrorKind::UnterminatedSection));
        };
        let section = &self.take(end)[1..];
        self.take(1);
        let garbage = self.take_line().trim();
        if garbage.is_empty() {
            return Ok(section);
        }
        Err(self.error(ParseErrorKind::GarbageAfterSection {
            section: section.to_owned(),
            garbage: garbage.to_owned(),
        }))
    }

    fn read_option(&mut self, section: &str) -> Result<UnitOption, ParseError> {
        let end = self.rest.find(['=', '\r', '\n']);
        let end = end.filter(|&end| self.rest[end..].starts_with('='));
        let Some(end) = end else {
            return Err(self.error(ParseErrorKind::NoAssignment));
        };
        let name = self.take(end).trim().to_owned();
        self.take(1);
        Ok(UnitOption {
            section: section.to_owned(),
            name,
            value: self.read_value(),
        })
    }

    /// Reads the rest of the line, and further lines while they end in a backslash.
    ///
    /// If an empty line or the end of the file follows a backslash, the value ends in a line feed.
    fn read_value(&mut self) -> String {
        let mut value = String::new();
        loop {
            let is_last_line = !self.rest.contains('\n');
            let line = self.take_line();
            if line.trim().is_empty() {
                break;
            }
            value.push_str(line);
            if !line.ends_with('\\') || is_last_line {
                break;
            }
            value.push('\n');
        }
        let line_feed = if value.ends_with('\n') { "\n" } else { "" };
        format!("{}{line_feed}", value.trim())
    }

    /// Takes the current line with its line feed, and returns it without.
    fn take_line(&mut self) -> &'a str {
        let line = self.rest.split('\n').next().unwrap_or_default();
        self.take((line.len() + 1).min(self.rest.len()));
        line
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.line += count_line_feeds(taken);
        self.rest = rest;
        taken
    }

    fn error(&self, kind: ParseErrorKind) -> ParseError {
        ParseError {
            line: self.line,
            kind,
        }
    }
}

fn count_line_feeds(text: &str) -> usize {
    text.matches('\n').count()
}
