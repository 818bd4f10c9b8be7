//! Finds the values of variables that systemd would alter, in unit files and environment files.
//!
//! That depends on where the placeholder is. The value `a b` is cut at the space in
//! `Environment=X={{x}}`, but not in `Environment="X={{x}}"`.

use super::{comment_starts, is_comment, without_export};
use crate::FileKind;

const SPECIFIER: &str = "\"%\" begins a specifier; write \"%%\", or use a credential";
const ESCAPE: &str = "\"\\\" begins an escape; double it, or use a credential";
const EXPANSION: &str = "\"$\" names a variable in a command; write \"$$\", or use a credential";
const QUOTE: &str = "its quotes are removed; put the placeholder in the other kind of quotes";
const SPACE: &str = "white space ends it; put the assignment in quotes";
const NEEDS_QUOTES: &str =
    "an environment file loses backslashes and outer spaces; put the placeholder in single quotes";

/// The state of systemd's parser at one place in a file.
#[derive(Default)]
pub(super) struct Position {
    is_environment_file: bool,
    /// The text of the line before its `=`.
    name: String,
    part: Part,
    /// The quotation mark that is open.
    quote: Option<char>,
    /// Whether a backslash escapes the next character.
    is_escaped: bool,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Part {
    #[default]
    Name,
    /// After the `=`, before anything but white space.
    BeforeValue,
    Value,
}

impl Position {
    /// The beginning of a file. A credential is taken for an environment file.
    pub(super) fn new(kind: &FileKind) -> Self {
        Position {
            is_environment_file: matches!(kind, FileKind::Credential(_)),
            ..Position::default()
        }
    }

    /// Moves past a text.
    pub(super) fn advance(&mut self, text: &str) {
        for c in text.chars().filter(|c| *c != '\r') {
            if self.is_escaped {
                self.is_escaped = false;
                continue;
            }
            let value_spans_lines = self.is_environment_file && self.quote.is_some();
            match (c, self.part) {
                ('\n', _) if !value_spans_lines => {
                    self.name.clear();
                    (self.part, self.quote) = (Part::Name, None);
                }
                ('=', Part::Name) if !is_comment(&self.name) => self.part = Part::BeforeValue,
                (' ' | '\t', Part::Name | Part::BeforeValue) => {}
                (_, Part::Name) => self.name.push(c),
                (_, Part::BeforeValue | Part::Value) => self.advance_in_value(c),
            }
        }
    }

    /// Moves past one character of a value. Environment files differ from unit files in two ways:
    /// only the first character opens quotes, and a backslash in single quotes escapes nothing.
    fn advance_in_value(&mut self, c: char) {
        let may_open_quotes = !self.is_environment_file || self.part == Part::BeforeValue;
        let is_literal = self.is_environment_file && self.quote == Some('\'');
        self.part = Part::Value;
        if c == '\\' {
            self.is_escaped = !is_literal;
        } else if self.quote == Some(c) {
            self.quote = None;
        } else if self.quote.is_none() && may_open_quotes && matches!(c, '"' | '\'') {
            self.quote = Some(c);
        }
    }

    /// Why a value at this place would not reach the program as it is. `rest` is the text after it.
    pub(super) fn alteration(&self, value: &str, rest: &str) -> Option<&'static str> {
        let ends_line = rest.is_empty() || rest.starts_with(['\r', '\n']);
        if self.part == Part::Name {
            None
        } else if self.quote.is_some_and(|quote| value.contains(quote)) && self.resolves_quotes() {
            Some(QUOTE)
        } else if self.is_environment_file {
            self.in_environment_file(value, ends_line)
        } else {
            self.in_unit_file(value, ends_line)
        }
    }

    fn in_environment_file(&self, value: &str, ends_line: bool) -> Option<&'static str> {
        let begins = |with: &[char]| self.part == Part::BeforeValue && value.starts_with(with);
        match self.quote {
            Some('\'') => None,
            Some(_) => {
                let has_escape = ["\\\\", "\\$", "\\`"]
                    .iter()
                    .any(|escape| value.contains(escape));
                (has_escape || value.ends_with('\\')).then_some(NEEDS_QUOTES)
            }
            None if begins(&['"', '\'']) => Some(QUOTE),
            None => {
                let loses_space =
                    begins(&[' ', '\t']) || (ends_line && value.ends_with([' ', '\t']));
                (loses_space || value.contains('\\')).then_some(NEEDS_QUOTES)
            }
        }
    }

    fn in_unit_file(&self, value: &str, ends_line: bool) -> Option<&'static str> {
        let is_unquoted = self.resolves_quotes() && self.quote.is_none();
        // a variable that stands for the whole value may hold several assignments
        let is_in_assignment = self.name == "Environment" && self.part == Part::Value;
        let reasons = [
            (has_specifier(value), SPECIFIER),
            (self.resolves_quotes() && value.contains('\\'), ESCAPE),
            (ends_line && value.ends_with('\\'), ESCAPE),
            (
                self.name.starts_with("Exec") && value.contains('$'),
                EXPANSION,
            ),
            (is_unquoted && value.contains(['"', '\'']), QUOTE),
            (
                is_unquoted && is_in_assignment && value.contains([' ', '\t']),
                SPACE,
            ),
        ];
        reasons
            .into_iter()
            .find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// Whether systemd resolves quotes and escapes in the value.
    fn resolves_quotes(&self) -> bool {
        self.is_environment_file
            || self.name.starts_with("Exec")
            || ["Environment", "SetCredential", "PodmanArgs"].contains(&self.name.as_str())
    }
}

/// A `%` at the end, as in `CPUQuota=50%`, is no specifier.
fn has_specifier(value: &str) -> bool {
    let mut following = value.match_indices('%').map(|(at, _)| &value[at + 1..]);
    following.any(|rest| rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '%'))
}

/// Returns the lines of an environment file that a shell reads differently than systemd, each with its
/// number. No message contains a value.
pub fn environment_warnings(content: &[u8]) -> Vec<(usize, &'static str)> {
    let text = String::from_utf8_lossy(content);
    let mut position = Position::new(&FileKind::Credential(String::new()));
    let mut warnings = Vec::new();
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        let continues_value = position.part != Part::Name;
        position.advance(line);
        if continues_value {
            continue;
        }
        let assignment = line.trim().split_once('=');
        let warning = match assignment.filter(|(name, _)| !is_comment(name)) {
            Some((name, _)) if name.starts_with('\u{feff}') => {
                "systemd ignores a line that begins with a byte order mark; save the file without it"
            }
            Some((name, _)) if without_export(name).is_some() => {
                "systemd ignores a line that begins with \"export\"; remove this word"
            }
            Some((_, value)) if has_comment(value) => {
                "systemd takes a comment after a value for a part of it; give the comment its own line"
            }
            _ => continue,
        };
        warnings.push((number, warning));
    }
    warnings
}

/// Whether a comment follows the value: true for `3 # c` and `'3' # c`, false for `'3 # c'`.
fn has_comment(value: &str) -> bool {
    let quote = value
        .trim_start()
        .chars()
        .next()
        .filter(|c| ['"', '\''].contains(c));
    let unquoted = quote.map_or(Some(value), |quote| value.splitn(3, quote).nth(2));
    unquoted.is_some_and(|text| comment_starts(text).next().is_some())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn alteration(kind: &FileKind, text: &str, value: &str) -> Option<&'static str> {
        let (before, rest) = text.split_once("{}").unwrap();
        let mut position = Position::new(kind);
        position.advance(before);
        position.alteration(value, rest)
    }

    #[test]
    fn values_in_unit_files() {
        for (text, value, expected) in [
            ("Environment=\"A={}\"", "x7%hQ9", Some(SPECIFIER)),
            ("Environment=\"A={}\"", "a\\b", Some(ESCAPE)),
            ("Environment=\"A={}\"", "a\"b", Some(QUOTE)),
            ("Environment=\"A={}\"", "it's $5 or 6%", None),
            ("Environment=A={}", "a b", Some(SPACE)),
            ("Environment=\"A=1\" \\\n B={}", "it's", Some(QUOTE)),
            ("Environment={}", "A=1 B=2", None),
            ("ExecStart=/bin/web {}", "$ecret", Some(EXPANSION)),
            ("ExecStart=/bin/web {}", "--fast --loud", None),
            ("ExecStart=/bin/web\nDescription={}", "\"a\\b\" $c", None),
            ("Description={}\nA=1", "a\\", Some(ESCAPE)),
            ("CPUQuota={}", "50%", None),
        ] {
            let found = alteration(&FileKind::Other, text, value);
            assert_eq!(found, expected, "{value} in {text}");
        }
    }

    #[test]
    fn values_in_environment_files() {
        for (text, value, expected) in [
            ("A={}", "x7\\Q9", Some(NEEDS_QUOTES)),
            ("A={}\n", "x ", Some(NEEDS_QUOTES)),
            ("A={}", "'x'", Some(QUOTE)),
            ("A=it's\nB={}", "a\"b' %h $c #d", None),
            ("A='{}'", "x7\\Q9 \"", None),
            ("A='{}'", "it's", Some(QUOTE)),
            ("A=\"{}\"", "x7\\Q9", None),
            ("A=\"{}\"", "x7\\\\Q9", Some(NEEDS_QUOTES)),
            ("# A={}", "x7\\Q9", None),
        ] {
            let found = alteration(&FileKind::Credential(String::new()), text, value);
            assert_eq!(found, expected, "{value} in {text}");
        }
    }

    #[test]
    fn habits_of_shells_in_environment_files() {
        let text = "\u{feff}A=1\nexport B=2\nC=3 # c\nD='4 # d'\n# E=5 # e\nF=#f\nG=\"7\nexport H=8\"\n\
                    I='9' # i\n";
        let lines = environment_warnings(text.as_bytes()).into_iter();
        assert_eq!(Vec::from_iter(lines.map(|(line, ..)| line)), [1, 2, 3, 9]);
    }
}
