//! Replaces `{{name}}` in the files of a directory with values from the command line.
//!
//! systemd uses `$` and `%`, so both stay untouched. A value is never searched for further names.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

use crate::{FileKind, SourceFile};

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

impl Variables {
    /// Sets a variable from `NAME=VALUE`, and returns its name. It replaces an earlier value.
    ///
    /// # Errors
    /// The text is no such assignment.
    pub fn set<'a>(&mut self, assignment: &'a str) -> Result<&'a str, AssignmentError> {
        let (name, value) = assignment.split_once('=').ok_or(AssignmentError::Syntax)?;
        self.insert(name, value).map(|()| name)
    }

    /// Sets the variables of a file with one `NAME=VALUE` on each line. Comments, `export` and
    /// quotes around the value are left out; there are no escapes.
    ///
    /// # Errors
    /// The first invalid line, with its number.
    pub fn set_from_file(&mut self, text: &str) -> Result<(), (usize, AssignmentError)> {
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || is_comment(line) {
                continue;
            }
            let line = line.strip_prefix("export ").unwrap_or(line);
            let assignment = line.split_once('=').ok_or(AssignmentError::Syntax);
            assignment
                .and_then(|(name, value)| self.insert(name.trim(), unquote(value.trim())))
                .map_err(|error| (number, error))?;
        }
        Ok(())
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

    /// Replaces the placeholders of a file, and adds the variables that it has used to `used`.
    /// Returns the placeholders without a value.
    pub fn substitute(
        &self,
        file: &mut SourceFile,
        used: &mut BTreeSet<String>,
    ) -> Vec<Placeholder> {
        let Some(text) = text_of(file) else {
            return Vec::new();
        };
        let (mut result, mut missing, mut copied) = (String::new(), Vec::new(), 0);
        for (range, placeholder) in find(file, &text) {
            let Some(value) = self.0.get(&placeholder.name) else {
                missing.push(placeholder);
                continue;
            };
            result.extend([&text[copied..range.start], value.as_str()]);
            copied = range.end;
            used.insert(placeholder.name);
        }
        if copied > 0 {
            file.content = (result + &text[copied..]).into_bytes();
        }
        missing
    }
}

/// Returns the placeholders of a file.
pub fn placeholders(file: &SourceFile) -> Vec<Placeholder> {
    let found = text_of(file).map(|text| find(file, &text));
    found.into_iter().flatten().map(|(_, it)| it).collect()
}

/// A credential that is not UTF-8 is no text. Other checks report such a unit file.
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
                starts.filter_map(|it| Some((it, name_at(&content[it..])?)))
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
    (is_name(name) && inside[end..].starts_with("}}")).then_some((name, end + 4))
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

fn unquote(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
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
        let missing = variables.substitute(&mut file, &mut BTreeSet::new());
        let missing = missing.into_iter().map(|it| (it.line, it.name));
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
    fn a_value_cannot_add_a_line() {
        let mut variables = Variables::default();
        let refused = variables.set("tag=1\nExecStartPre=/bin/evil");
        assert_eq!(refused, Err(AssignmentError::Lines("tag".to_owned())));
        let refused = variables.set_from_file("a=1\nsecret\n");
        assert_eq!(refused, Err((2, AssignmentError::Syntax)));
    }
}
