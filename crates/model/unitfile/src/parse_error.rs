//! What can be wrong in the text of a unit file.

use crate::quote::{quoted, quoted_char};

/// A syntax error in a unit file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {kind}")]
pub struct ParseError {
    /// The line number, from 1.
    pub line: usize,
    /// What is wrong in the line.
    pub kind: ParseErrorKind,
}

/// What can be wrong in a line of a unit file. Most messages contain those of fleet 1.0.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseErrorKind {
    /// A section header without `]`.
    #[error("unable to find end of section")]
    UnterminatedSection,
    /// Text after a section header.
    #[error(
        "found garbage after section name {}: {}",
        quoted(section),
        quoted(garbage)
    )]
    GarbageAfterSection {
        /// The name of the section.
        section: String,
        /// The text after the header.
        garbage: String,
    },
    /// A line without `=`.
    #[error("unexpected newline encountered while parsing option name")]
    NoAssignment,
    /// A line without `=` after a line that ends in a backslash and white space.
    #[error(
        "the line before does not continue here, because white space follows its backslash; remove \
         the white space"
    )]
    SpaceAfterBackslash,
    /// A name next to an invisible character.
    #[error(
        "{} next to a name: systemd takes it for a part of the name; remove it",
        quoted_char(*_0)
    )]
    InvisibleCharacter(char),
    /// A line longer than [`MAX_LINE_LENGTH`](crate::MAX_LINE_LENGTH).
    #[error("line too long (max 1 MiB, with the lines that continue it)")]
    LineTooLong,
    /// Bytes that are not valid UTF-8.
    #[error("invalid UTF-8; save the file with the encoding UTF-8")]
    NotUtf8,
    /// A file that begins like UTF-16, and is damaged.
    #[error("invalid UTF-16; save the file with the encoding UTF-8")]
    NotUtf16,
    /// A NUL byte.
    #[error("NUL byte; the file is damaged, or is not a text file")]
    Nul,
    /// An option that would be another one, or several, once it is printed and parsed again.
    #[error(
        "option {} in section {} would not read back as it is written",
        quoted(name),
        quoted(section)
    )]
    NotReadBack {
        /// The name of the section.
        section: String,
        /// The name of the option.
        name: String,
    },
}
