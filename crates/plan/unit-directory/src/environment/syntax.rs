//! Reads and writes the assignments of an environment file.
//!
//! systemd resolves quotes and backslashes, and allows values of several lines. podman takes the rest
//! of the line as it is.

use std::collections::BTreeMap;
use std::ops::Range;

/// Linux passes no longer assignment to a program.
const MAX_SYSTEMD_BYTES: usize = (128 << 10) - 1;

/// podman reads no longer line.
const MAX_PODMAN_BYTES: usize = (64 << 10) - 1;

/// The characters that a backslash escapes within double quotes.
const ESCAPED: [char; 4] = ['"', '\\', '`', '$'];

/// The programs that parse an environment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readers {
    Systemd,
    Podman,
    Both,
}

/// A `NAME=VALUE` in a text.
pub(super) struct Assignment {
    pub(super) name: String,
    value: String,
    /// Its lines, including the end of the last one.
    pub(super) lines: Range<usize>,
}

pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

impl Readers {
    pub(super) fn and(self, other: Readers) -> Readers {
        if self == other { self } else { Readers::Both }
    }

    /// The values by name. The last assignment of a name counts.
    pub(super) fn values(self, text: &str) -> BTreeMap<String, String> {
        let assignments = self.assignments(text).into_iter();
        assignments.map(|it| (it.name, it.value)).collect()
    }

    pub(super) fn assignments(self, text: &str) -> Vec<Assignment> {
        let (mut assignments, mut rest) = (Vec::new(), text);
        while let Some(line) = rest.split_inclusive('\n').next() {
            let start = text.len() - rest.len();
            let is_comment = line.trim_start().starts_with(['#', ';']);
            let Some((name, raw)) = line.split_once('=').filter(|_| !is_comment) else {
                rest = &rest[line.len()..];
                continue;
            };
            let (value, after) = if self == Readers::Podman {
                let value = raw.strip_suffix('\n').unwrap_or(raw);
                let value = value.strip_suffix('\r').unwrap_or(value);
                (value.to_owned(), &rest[line.len()..])
            } else {
                systemd_value(&rest[name.len() + 1..])
            };
            rest = after;
            if is_name(name.trim()) {
                assignments.push(Assignment {
                    name: name.trim().to_owned(),
                    value,
                    lines: start..text.len() - rest.len(),
                });
            }
        }
        assignments
    }

    /// Returns the line with which all readers get this value.
    ///
    /// # Errors
    /// Why there is no such line, and the remedy.
    pub(super) fn line(self, name: &str, value: &str) -> Result<String, String> {
        let max = match self {
            Readers::Systemd => MAX_SYSTEMD_BYTES,
            Readers::Podman | Readers::Both => MAX_PODMAN_BYTES,
        };
        let bare = format!("{name}={value}\n");
        if value.contains('\0') || bare.len() > max {
            return Err(format!(
                "the value of {name} has a NUL or more than {} KiB; store it as a credential of \
                 its own, which the program reads as a file",
                max.div_ceil(1024)
            ));
        }
        match self {
            // a shell may read the file too, so the value is always in quotes
            Readers::Systemd => {
                let escaped = value.chars().flat_map(|c| {
                    let backslash = ESCAPED.contains(&c).then_some('\\');
                    backslash.into_iter().chain([c])
                });
                Ok(format!("{name}=\"{}\"\n", String::from_iter(escaped)))
            }
            _ if value.contains(['\n', '\r']) => Err(format!(
                "the value of {name} has several lines, which podman cannot read from a file; store \
                 it with \"fleetctl credential set {name}\", and add Secret={name},type=env to the \
                 containers"
            )),
            Readers::Both if systemd_value(&bare[name.len() + 1..]).0 != value => Err(format!(
                "systemd and podman would read the value of {name} differently; avoid backslashes, \
                 and quotes or spaces at its ends"
            )),
            Readers::Podman | Readers::Both => Ok(bare),
        }
    }
}

/// Reads the text after a `=` as systemd does. Returns the value, and the lines after it.
fn systemd_value(text: &str) -> (String, &str) {
    let (mut value, mut chars) = (String::new(), text.chars());
    // white space at the end is dropped, except within the first `protected` bytes
    let mut protected = 0;
    // quotes count only before the first character that is outside of quotes
    let mut is_bare = false;
    while let Some(c) = chars.next() {
        match c {
            '\r' if chars.as_str().starts_with('\n') => {}
            '\n' | '\r' => break,
            ' ' | '\t' if !is_bare => {}
            '"' | '\'' if !is_bare => {
                read_quoted(c, &mut chars, &mut value);
                protected = value.len();
            }
            '\\' => {
                value.extend(chars.next().filter(|next| !matches!(next, '\n' | '\r')));
                (protected, is_bare) = (value.len(), true);
            }
            _ => {
                value.push(c);
                is_bare = true;
            }
        }
    }
    value.truncate(value.trim_end_matches([' ', '\t']).len().max(protected));
    (value, chars.as_str())
}

/// Appends the text up to the closing `quote` to `value`.
fn read_quoted(quote: char, chars: &mut std::str::Chars<'_>, value: &mut String) {
    while let Some(c) = chars.next().filter(|c| *c != quote) {
        if c != '\\' || quote == '\'' {
            value.push(c);
            continue;
        }
        match chars.next() {
            Some(next) if ESCAPED.contains(&next) => value.push(next),
            Some('\n') | None => {}
            Some(next) => value.extend([c, next]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Readers::{self, Both, Podman, Systemd};

    fn read(readers: Readers, text: &str) -> String {
        let values = readers.values(text).into_iter();
        String::from_iter(values.map(|(name, value)| format!("{name}<{value}>")))
    }

    #[test]
    fn systemd_and_podman_read_differently() {
        for (text, systemd, podman) in [
            ("A= x y \r\n#B=1\nC", "A<x y>", "A< x y >"),
            ("A=\"x\nB=1\"\nC=", "A<x\nB=1>C<>", "A<\"x>B<1\">C<>"),
            ("A=x\\\nB=1", "A<xB=1>", "A<x\\>B<1>"),
            ("A='\\' \"\\$\\n\"", "A<\\$\\n>", "A<'\\' \"\\$\\n\">"),
            ("A=it's #1\nexport B=1", "A<it's #1>", "A<it's #1>"),
            ("A=1\rB=2", "A<1>B<2>", "A<1\rB=2>"),
            ("A=1\n A=2", "A<2>", "A<2>"),
        ] {
            assert_eq!(read(Systemd, text), systemd, "{text}");
            assert_eq!(read(Podman, text), podman, "{text}");
        }
    }

    #[test]
    fn a_value_is_read_as_it_was_given_or_is_refused() {
        let alphabet = [
            "", "a", " ", "\"", "'", "\\", "$", "#", "\n", "\r", "é", "=",
        ];
        let pairs = alphabet.map(|a| alphabet.map(|b| format!("{a}{b}")));
        for pair in pairs.as_flattened() {
            for value in alphabet.map(|last| format!("{pair}{last}")) {
                assert!(Systemd.line("A", &value).is_ok());
                for (writer, reader) in [
                    (Systemd, Systemd),
                    (Podman, Podman),
                    (Both, Systemd),
                    (Both, Podman),
                ] {
                    if let Ok(line) = writer.line("A", &value) {
                        assert_eq!(read(reader, &(line + "B=1")), format!("A<{value}>B<1>"));
                    }
                }
            }
        }
    }
}
