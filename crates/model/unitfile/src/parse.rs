//! Parses the unit files that people write.
//!
//! Where fleet 1.0 reads a file differently from systemd, systemd is right. The result is printed in
//! the canonical form, which must mean the same to systemd as the file, and which fleet 1.0 and
//! earlier versions must read back. The value of an option is therefore kept as it is written where
//! that is possible, and otherwise rewritten with an additional continuation.

use crate::canonical::is_read_back;
use crate::encoding::decode;
use crate::syntax::{Item, Line, lines, trim};
use crate::{ParseError, UnitOption};

/// An option with its place in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceOption {
    /// The number of the line on which the option begins, from 1.
    pub line: usize,
    /// The option.
    pub option: UnitOption,
}

/// Parses a unit file into its options, in file order.
///
/// # Errors
/// The first syntax error.
pub fn parse_source(bytes: &[u8]) -> Result<Vec<SourceOption>, ParseError> {
    let mut section: Option<String> = None;
    let mut options = Vec::new();
    for line in lines(&decode(bytes)?) {
        match (line.intended_item(), &section) {
            (Ok(Item::Section(name)), _) => section = Some(name.to_owned()),
            (Ok(Item::Assignment { name, value }), Some(section)) => {
                options.push(SourceOption {
                    line: line.number,
                    option: UnitOption {
                        section: section.clone(),
                        name: name.to_owned(),
                        value: canonical_value(&line, value),
                    },
                });
            }
            (Err(error), Some(_)) => return Err(line.error(error)),
            // systemd ignores text before the first section
            (Err(error), None) if line.text.trim_start().starts_with('[') => {
                return Err(line.error(error));
            }
            (Ok(_) | Err(_), _) => {}
        }
    }
    Ok(options)
}

/// The value as it is written, if it can be printed, and otherwise another form of the same value.
fn canonical_value(line: &Line, value: &str) -> String {
    let written = written_value(&line.written).filter(|written| is_read_back(written));
    written.unwrap_or_else(|| {
        // Put a continuation after the value, and before it if it begins with white space.
        // Otherwise fleet 1.0 would trim white space that systemd keeps, such as a no-break space,
        // and would take two final backslashes for a continuation.
        let before = if value.starts_with(char::is_whitespace) {
            "\\\n"
        } else {
            ""
        };
        format!("{before}{value} \\\n")
    })
}

/// What is written after the `=`. It ends in a line feed if a blank line or the end of the file
/// follows a continuation. `None` if the name has continuations, too.
fn written_value(line: &str) -> Option<String> {
    let (name, value) = line.split_once('=')?;
    if name.contains('\n') {
        return None;
    }
    Some(match value.rsplit_once('\n') {
        Some((value, last_line)) if trim(last_line).is_empty() => format!("{}\n", trim(value)),
        _ => trim(value).to_owned(),
    })
}
