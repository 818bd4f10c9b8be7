//! The overridden variables in the text of a credential.
//!
//! The first line names them, their assignments follow, and then comes the rest of the directory's
//! file. A name without an assignment was removed. The same file and the same overrides always give
//! the same text, so an unchanged directory restarts nothing.

use std::collections::BTreeMap;

use super::syntax::Readers;

const HEADER: &str = "# overridden by fleetctl: ";

/// The values by name; `None` for a variable that was removed.
#[derive(Default)]
pub(super) struct Overrides(pub(super) BTreeMap<String, Option<String>>);

impl Overrides {
    pub(super) fn of(text: &str, readers: Readers) -> Self {
        let mut values = readers.values(text);
        let names = split_header(text).0.split_whitespace();
        let overrides = names.map(|name| (name.to_owned(), values.remove(name)));
        Overrides(overrides.collect())
    }

    /// Returns `text` with these overrides in place of its own assignments of the same names.
    ///
    /// # Errors
    /// The readers cannot get one of the values.
    pub(super) fn apply_to(&self, text: &str, readers: Readers) -> Result<String, String> {
        let (text, mut result) = (split_header(text).1, String::new());
        if !self.0.is_empty() {
            let names = Vec::from_iter(self.0.keys().map(String::as_str));
            result.extend([HEADER, &names.join(" "), "\n"]);
        }
        for (name, value) in &self.0 {
            if let Some(value) = value {
                result += &readers.line(name, value)?;
            }
        }
        let mut copied = 0;
        for assignment in readers.assignments(text) {
            if self.0.contains_key(&assignment.name) {
                result += &text[copied..assignment.lines.start];
                copied = assignment.lines.end;
            }
        }
        Ok(result + &text[copied..])
    }
}

/// Returns the names in the first line, and the text without that line.
fn split_header(text: &str) -> (&str, &str) {
    let header = text.strip_prefix(HEADER);
    header
        .and_then(|rest| rest.split_once('\n'))
        .unwrap_or(("", text))
}
