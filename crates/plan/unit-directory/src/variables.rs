//! Replaces `{{name}}` in the files of a directory with values from the command line.
//!
//! systemd uses `$` and `%`, so both stay untouched. A value is never searched for further names.

mod optional;
mod recover;
mod syntax;
mod unset;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use model::credentials::is_secret;
use model::limits::{LimitExceeded, UNIT_FILE};

use crate::{FileKind, SourceFile};
pub use recover::fill_from_stored;
use syntax::Position;

pub use syntax::environment_warnings;
pub use unset::Unset;

/// Values may add up to this many times the size limit of a unit file. This is only a rough bound;
/// later checks apply the exact limit, for which comments do not count.
const MAX_GROWTH: usize = 4;

/// The values of variables by name.
#[derive(Debug, Clone, Default)]
pub struct Variables(BTreeMap<String, String>);

/// Why a text is no `NAME=VALUE`. It never contains the value, which may be secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AssignmentError {
    /// There is no `=`, or no valid name before it.
    #[error("expected NAME=VALUE, with a name of letters, digits, \"_\" and \"-\"")]
    Syntax,
    /// A further line would become an option of the unit file.
    #[error("the value of {0} has several lines; use a credential for it")]
    Lines(String),
}

/// A place in a file that names a variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placeholder {
    /// The file, below the directory.
    pub path: PathBuf,
    /// The line, from 1.
    pub line: usize,
    /// The name of the variable.
    pub name: String,
}

/// What a substitution has found in a file.
#[derive(Debug, Default)]
pub struct Substituted {
    /// The placeholders that got a value.
    pub filled: Vec<Placeholder>,
    /// The placeholders that got an empty value.
    pub empty: Vec<Placeholder>,
    /// The lines whose placeholders stand for secrets, and got none.
    pub unset: Vec<(usize, Unset)>,
    /// The placeholders without a value.
    pub missing: Vec<Placeholder>,
    /// The values that systemd would not pass on as they are, each with the reason. A credential is taken
    /// for an environment file.
    pub altered: Vec<(Placeholder, &'static str)>,
}

impl Variables {
    /// The values by name.
    pub fn into_values(self) -> BTreeMap<String, String> {
        self.0
    }

    /// Sets a variable from `NAME=VALUE`, and returns its name. It replaces an earlier value.
    ///
    /// # Errors
    /// The text is no such assignment.
    pub fn set<'a>(&mut self, assignment: &'a str) -> Result<&'a str, AssignmentError> {
        let (name, value) = assignment.split_once('=').ok_or(AssignmentError::Syntax)?;
        self.insert(name, value).map(|()| name)
    }

    /// Sets the variables of a file with one `NAME=VALUE` on each line. Comments, `export` and
    /// quotes around the value are left out; there are no escapes. Returns a warning for each line that
    /// can be read in two ways, with its number.
    ///
    /// # Errors
    /// The first invalid line, with its number.
    pub fn set_from_file(
        &mut self,
        text: &str,
    ) -> Result<Vec<(usize, String)>, (usize, AssignmentError)> {
        let mut warnings = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            // files that were concatenated have a byte order mark in the middle
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.is_empty() || is_comment(line) {
                continue;
            }
            let (name, rest) = line
                .split_once('=')
                .ok_or((number, AssignmentError::Syntax))?;
            let name = without_export(name).unwrap_or(name).trim();
            let (value, doubt) = value_in_file(rest);
            self.insert(name, value).map_err(|error| (number, error))?;
            warnings.extend(doubt.map(|doubt| (number, format!("{name}: {doubt}"))));
        }
        Ok(warnings)
    }

    /// Finds the values in a file of variables that 1.2.0 reads differently: `a=1 # note` is `1`
    /// now, and `1 # note` there. Returns the line number, the name and the longer value of each
    /// that is still in effect.
    pub fn shortened<'a>(&self, text: &'a str) -> Vec<(usize, &'a str, &'a str)> {
        let shortened = |(number, line): (usize, &'a str)| {
            let (name, rest) = line.trim_start_matches('\u{feff}').trim().split_once('=')?;
            let name = without_export(name).unwrap_or(name).trim();
            let (value, whole) = (value_in_file(rest).0, rest.trim());
            let is_cut = value != whole && !whole.starts_with(['"', '\'']);
            (is_cut && self.0.get(name)? == value).then_some((number, name, whole))
        };
        (1..).zip(text.lines()).filter_map(shortened).collect()
    }

    fn insert(&mut self, name: &str, value: &str) -> Result<(), AssignmentError> {
        if !is_name(name) {
            return Err(AssignmentError::Syntax);
        }
        if value.contains(['\n', '\r', '\0']) {
            return Err(AssignmentError::Lines(name.to_owned()));
        }
        self.0.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    /// Replaces the placeholders of a file.
    ///
    /// # Errors
    /// The values would make the file far too large.
    pub fn substitute(&self, file: &mut SourceFile) -> Result<Substituted, LimitExceeded> {
        let mut found = Substituted {
            empty: self.select_sections(file),
            ..Substituted::default()
        };
        let Some(text) = text_of(file) else {
            return Ok(found);
        };
        let placeholders = find(file, &text);
        let values = placeholders
            .iter()
            .filter_map(|(_, placeholder)| self.0.get(&placeholder.name));
        let added = values.fold(0, |sum: usize, value| sum.saturating_add(value.len()));
        if added > MAX_GROWTH * UNIT_FILE.max {
            UNIT_FILE.check_of("the text of its variables", added)?;
        }
        let mut position = Position::new(&file.kind);
        // `copied` is the offset in `text` up to which `result` is complete
        let (mut result, mut copied) = (String::new(), 0);
        for (range, placeholder) in placeholders {
            let Some(value) = self.0.get(&placeholder.name) else {
                found.missing.push(placeholder);
                continue;
            };
            let before = &text[copied..range.start];
            position.advance(before);
            let reason = position.alteration(value, &text[range.end..]);
            found
                .altered
                .extend(reason.map(|reason| (placeholder.clone(), reason)));
            position.advance(value);
            result.extend([before, value.as_str()]);
            copied = range.end;
            if matches!(file.kind, FileKind::Credential(_)) || is_secret(&placeholder.name) {
                found
                    .unset
                    .extend(Unset::of(value).map(|unset| (placeholder.line, unset)));
            }
            if value.trim().is_empty() {
                found.empty.push(placeholder);
            } else {
                found.filled.push(placeholder);
            }
        }
        if copied > 0 {
            file.content = (result + &text[copied..]).into_bytes();
        }
        Ok(found)
    }
}

/// Returns the placeholders of a file.
pub fn placeholders(file: &SourceFile) -> Vec<Placeholder> {
    let found = text_of(file).map(|text| find(file, &text));
    found
        .into_iter()
        .flatten()
        .map(|(_, placeholder)| placeholder)
        .collect()
}

/// Decodes a file. `None` for a binary credential, and for a unit file with an invalid encoding,
/// which other checks report.
fn text_of(file: &SourceFile) -> Option<String> {
    match file.kind {
        FileKind::Credential(_) => String::from_utf8(file.content.clone()).ok(),
        _ => Some(unitfile::decode(&file.content).ok()?.into_owned()),
    }
}

/// Finds the placeholders in the text of a file, apart from those in comments of unit files.
fn find(file: &SourceFile, text: &str) -> Vec<(Range<usize>, Placeholder)> {
    let has_comments = !matches!(file.kind, FileKind::Credential(_));
    let (mut found, mut offset) = (Vec::new(), 0);
    for (line, content) in (1..).zip(text.split_inclusive('\n')) {
        if !(has_comments && is_comment(content.trim_start())) {
            let starts = content.match_indices('{').map(|(start, _)| start);
            for (start, (name, length)) in
                starts.filter_map(|start| Some((start, name_at(&content[start..])?)))
            {
                let (path, name) = (file.path.clone(), name.to_owned());
                let range = offset + start..offset + start + length;
                found.push((range, Placeholder { path, line, name }));
            }
        }
        offset += content.len();
    }
    found
}

/// Returns the name and the length of the placeholder with which a text begins.
fn name_at(text: &str) -> Option<(&str, usize)> {
    let inside = text.strip_prefix("{{")?;
    let end = inside.find(|c| !is_name_character(c) && c != ' ')?;
    let name = inside[..end].trim();
    (is_name(name) && inside[end..].starts_with("}}")).then_some((name, end + "{{}}".len()))
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(is_name_character)
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '-'
}

fn is_comment(line: &str) -> bool {
    line.starts_with(['#', ';'])
}

fn without_export(text: &str) -> Option<&str> {
    let rest = text.strip_prefix("export")?;
    (rest.starts_with([' ', '\t']) && !rest.trim().is_empty()).then_some(rest)
}

/// The places of a `#` that follows white space.
fn comment_starts(text: &str) -> impl Iterator<Item = usize> {
    let starts = text.match_indices('#').map(|(start, _)| start);
    starts.filter(|start| text[..*start].ends_with([' ', '\t']))
}

/// Returns the value in the text after `=`, and a warning if the text is ambiguous. Outside of
/// quotes, `a # b` has the value `a`, but `a #b` has the value `a #b`.
fn value_in_file(text: &str) -> (&str, Option<&'static str>) {
    let before_comment = |start: usize| unquote(text[..start].trim());
    let quoted = unquote(text.trim()).or_else(|| comment_starts(text).find_map(before_comment));
    if let Some(value) = quoted {
        let has_escape = text.trim_start().starts_with('"') && value.contains('\\');
        let doubt = "the backslash is part of the value; single quotes confirm that";
        return (value, has_escape.then_some(doubt));
    }
    let is_lone_hash = |start: &usize| {
        text[start + 1..]
            .chars()
            .next()
            .is_none_or(char::is_whitespace)
    };
    let lone_hash = comment_starts(text).find(is_lone_hash);
    let any_hash = comment_starts(text).next();
    match (lone_hash, any_hash) {
        (Some(start), _) => (
            text[..start].trim(),
            Some(
                "the text from \"#\" on is a comment; put the value in quotes to make that certain",
            ),
        ),
        (None, Some(_)) => (
            text.trim(),
            Some(
                "the text from \"#\" on is part of the value; put the value in quotes to make that certain",
            ),
        ),
        (None, None) => (text.trim(), None),
    }
}

fn unquote(value: &str) -> Option<&str> {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\''))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn substitute(path: &str, content: &[u8]) -> (Vec<u8>, Vec<(usize, String)>) {
        let mut variables = Variables::default();
        let text = "# staging\r\nexport tag = \"1.4\"\r\n\r\nempty=\r\nend='{{end}}'\r\n";
        variables.set_from_file(text).unwrap();
        let mut file = SourceFile::new(path.into()).unwrap();
        file.content = content.to_vec();
        let missing = variables.substitute(&mut file).unwrap().missing;
        let missing = missing
            .into_iter()
            .map(|placeholder| (placeholder.line, placeholder.name));
        (file.content, missing.collect())
    }

    #[test]
    fn only_names_in_double_braces_are_replaced() {
        for (text, expected) in [
            ("A={{tag}}-{{ tag }}{{empty}}\n", "A=1.4-1.4\n"),
            ("A=${{{tag}}} ä{{tag}}", "A=${1.4} ä1.4"),
            ("A={{range .X}}{{.Y}}{{end}}", "A={{range .X}}{{.Y}}{{end}}"),
            (
                "A=$tag ${tag} %i {tag} {{tag} {{",
                "A=$tag ${tag} %i {tag} {{tag} {{",
            ),
            (" # {{unknown}}\nA={{tag}}", " # {{unknown}}\nA=1.4"),
        ] {
            let result = substitute("a.service", text.as_bytes());
            assert_eq!(result, (expected.into(), Vec::new()), "{text}");
        }
    }

    #[test]
    fn a_section_with_an_optional_variable_needs_its_value() {
        let text =
            "[A]\nA={{b?}}\n[A]\nA={{tag?}}\n# {{b?}}\n[A]\nB={{b?}} {{c}}\n[A]\nC={{empty?}}\n[D]";
        let expected = "[A]\nA={{b?}}\n[A]\nA=1.4\n# {{b?}}\n\n\n\n\n[D]";
        assert_eq!(
            substitute("a.service", text.as_bytes()),
            (expected.into(), Vec::new())
        );
    }

    #[test]
    fn each_missing_value_has_its_line() {
        let (_, missing) = substitute("credentials/a", b"{{tag}}\n# {{b}}\n\n{{c}}");
        assert_eq!(missing, [(2, "b".to_owned()), (4, "c".to_owned())]);
    }

    #[test]
    fn binary_credentials_stay_as_they_are() {
        let content = b"\xff{{tag}}";
        assert_eq!(substitute("credentials/a", content).0, content);
    }

    #[test]
    fn a_file_is_read_as_people_save_it() {
        for (line, value, is_doubtful) in [
            ("\u{feff}a=live", "live", false),
            ("export\ta = 'live' # now", "live", false),
            ("a=\"x # y\" #z", "x # y", false),
            ("a=#fff", "#fff", false),
            ("a=x#y$z\\n", "x#y$z\\n", false),
            ("a=live # not for tests", "live", true),
            ("a= # none", "", true),
            ("a=issue #5", "issue #5", true),
            ("a=\"x\\\"y\"", "x\\\"y", true),
        ] {
            let mut variables = Variables::default();
            let warnings = variables.set_from_file(line).unwrap();
            let found = (variables.0["a"].as_str(), !warnings.is_empty());
            assert_eq!(found, (value, is_doubtful), "{line}");
        }
    }

    #[test]
    fn values_do_not_multiply_a_file_without_limit() {
        let mut variables = Variables::default();
        variables
            .set(&format!("a={}", "x".repeat(500_000)))
            .unwrap();
        let mut file = SourceFile::new("a.service".into()).unwrap();
        file.content = "{{a}}".repeat(20_000).into_bytes();
        assert!(variables.substitute(&mut file).is_err());
    }

    #[test]
    fn a_value_cannot_add_a_line() {
        let mut variables = Variables::default();
        let refused = variables.set("tag=1\nExecStartPre=/bin/evil");
        assert_eq!(refused, Err(AssignmentError::Lines("tag".to_owned())));
        let refused = variables.set_from_file("a=1\nsecret\n");
        assert_eq!(refused, Err((2, AssignmentError::Syntax)));
    }
}
