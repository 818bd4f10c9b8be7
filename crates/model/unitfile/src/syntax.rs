//! The syntax of unit files, as systemd reads them; see systemd.syntax(7).

use crate::{ParseError, ParseErrorKind};

/// A `name=value` line of a unit file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UnitOption {
    /// The name of the section, without brackets.
    pub section: String,
    /// The name of the option.
    pub name: String,
    /// The value. In the options of a file, continued lines keep their backslash and line feed.
    pub value: String,
}

/// The maximum length of a line in bytes, with the lines that continue it.
pub const MAX_LINE_LENGTH: usize = 1024 * 1024 - 1;

/// The characters that systemd removes from the ends of lines, names and values.
const WHITE_SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

const BYTE_ORDER_MARK: char = '\u{feff}';

/// A line with the lines that continue it, without comments.
#[derive(Debug, Default)]
pub(crate) struct Line {
    /// The number of its first line, from 1.
    pub(crate) number: usize,
    /// The text as systemd reads it: in one line, with a space for each continuation.
    pub(crate) text: String,
    /// The text as it is written, with backslashes and line feeds.
    ///
    /// Comments that end in a backslash are part of it. Earlier versions have kept them, and without
    /// them the file would have another hash.
    pub(crate) written: String,
    /// The line before ends in a backslash and white space, and therefore does not continue here.
    pub(crate) follows_false_continuation: bool,
}

/// What a line means.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Item<'a> {
    Nothing,
    Section(&'a str),
    Assignment { name: &'a str, value: &'a str },
}

/// Whether a line is a comment.
pub(crate) fn is_comment(line: &str) -> bool {
    line.trim_start_matches(WHITE_SPACE).starts_with(['#', ';'])
}

/// Removes the white space that systemd removes.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(WHITE_SPACE)
}

/// Divides a text into lines, and joins those that a backslash continues.
pub(crate) fn lines(text: &str) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut continued: Option<Line> = None;
    let mut has_byte_order_mark = false;
    let mut is_false_continuation = false;
    for (index, mut text) in physical_lines(text).enumerate() {
        if !has_byte_order_mark && let Some(rest) = text.strip_prefix(BYTE_ORDER_MARK) {
            (text, has_byte_order_mark) = (rest, true);
        }
        if is_comment(text) {
            if let Some(line) = continued.as_mut().filter(|_| text.ends_with('\\')) {
                line.written += text;
                line.written.push('\n');
            }
            continue;
        }
        let mut line = continued.take().unwrap_or_else(|| Line {
            number: index + 1,
            follows_false_continuation: is_false_continuation,
            ..Line::default()
        });
        line.written += text;
        is_false_continuation = ends_in_escape(trim(text));
        if ends_in_escape(text) {
            line.text += &text[..text.len() - 1];
            line.text.push(' ');
            line.written.push('\n');
            continued = Some(line);
        } else {
            line.text += text;
            lines.push(line);
        }
    }
    lines.extend(continued);
    lines
}

/// Whether the last backslash escapes the end of the line. Of two, the first escapes the second.
fn ends_in_escape(line: &str) -> bool {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    backslashes % 2 == 1
}

/// The lines of a text without their ends: a line feed, a carriage return, or one of each.
fn physical_lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let Some(end) = rest.find(['\n', '\r']) else {
            return Some(std::mem::take(&mut rest));
        };
        let line = &rest[..end];
        let has_both = rest[end..].starts_with("\r\n") || rest[end..].starts_with("\n\r");
        rest = &rest[end + if has_both { 2 } else { 1 }..];
        Some(line)
    })
}

impl Line {
    /// What the line means to systemd.
    fn item(&self) -> Result<Item<'_>, ParseErrorKind> {
        self.item_with(trim)
    }

    /// What the line means to its author. As in fleet 1.0, all white space around a name is left out,
    /// such as the no-break spaces of text that was copied from a web UI.
    pub(crate) fn intended_item(&self) -> Result<Item<'_>, ParseErrorKind> {
        self.item_with(str::trim)
    }

    fn item_with(&self, trim_name: fn(&str) -> &str) -> Result<Item<'_>, ParseErrorKind> {
        if self.text.len() > MAX_LINE_LENGTH {
            return Err(ParseErrorKind::LineTooLong);
        }
        let text = trim_name(&self.text);
        if let Some(header) = text.strip_prefix('[') {
            return section(header).map(Item::Section);
        }
        if text.trim().is_empty() || is_comment(text) {
            return Ok(Item::Nothing);
        }
        let assignment = self.text.split_once('=');
        let name = trim_name(assignment.map_or(text, |(name, _)| name));
        // Refuse an invisible character at either end of a name or header, such as a zero-width
        // space before `ExecStart`. systemd would take it for a part of the name.
        let is_section = name.trim_matches(is_invisible).starts_with('[');
        let ends = [name.chars().next(), name.chars().next_back()];
        let mut invisible = ends.into_iter().flatten().filter(|&c| is_invisible(c));
        if let Some(c) = invisible
            .next()
            .filter(|_| is_section || assignment.is_some())
        {
            return Err(ParseErrorKind::InvisibleCharacter(c));
        }
        match assignment {
            Some((_, value)) => Ok(Item::Assignment {
                name,
                value: trim(value),
            }),
            None if self.follows_false_continuation => Err(ParseErrorKind::SpaceAfterBackslash),
            None => Err(ParseErrorKind::NoAssignment),
        }
    }

    pub(crate) fn error(&self, kind: ParseErrorKind) -> ParseError {
        ParseError {
            line: self.number,
            kind,
        }
    }
}

/// Whether a character looks like white space, and is none to systemd.
fn is_invisible(c: char) -> bool {
    c.is_whitespace() || [BYTE_ORDER_MARK, '\u{200b}'].contains(&c)
}

/// The name in a section header, given without its `[`.
fn section(header: &str) -> Result<&str, ParseErrorKind> {
    let Some((section, garbage)) = header.split_once(']') else {
        return Err(ParseErrorKind::UnterminatedSection);
    };
    if garbage.is_empty() {
        return Ok(section);
    }
    Err(ParseErrorKind::GarbageAfterSection {
        section: section.to_owned(),
        garbage: trim(garbage).to_owned(),
    })
}

/// The options that systemd reads in a text. It ignores lines that it does not understand.
pub(crate) fn read(text: &str) -> Vec<UnitOption> {
    let mut section = None;
    let mut options = Vec::new();
    for line in lines(text) {
        match line.item() {
            Ok(Item::Section(name)) => section = Some(name.to_owned()),
            Ok(Item::Assignment { name, value }) => {
                options.extend(section.as_ref().map(|section| UnitOption {
                    section: section.clone(),
                    name: name.to_owned(),
                    value: value.to_owned(),
                }));
            }
            Ok(Item::Nothing) | Err(_) => {}
        }
    }
    options
}
