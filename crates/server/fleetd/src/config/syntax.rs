//! The syntax of fleet.conf: that of fleet 1.0's parser, goini, on top of the crate `configparser`.

use configparser::ini::{Ini, IniDefault};

/// The name of the part before the first `[section]`. No section in a file can have it.
const TOP_SECTION: &str = "\n";

/// A parsed file.
#[derive(Debug, Default)]
pub(super) struct ConfFile {
    /// The options before the first section, by line. If an option is repeated, the last line
    /// counts.
    pub(super) settings: Vec<Setting>,
    /// The line, name and value of each option in a section. They have no effect.
    pub(super) options_in_sections: Vec<(usize, String, String)>,
}

/// An option and its value.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) line: usize,
    pub(super) option: String,
    pub(super) value: String,
    /// Whether a comment follows the value without a space in between.
    pub(super) has_adjacent_comment: bool,
    /// The line of an earlier setting of the option, which has no effect.
    pub(super) replaced_line: Option<usize>,
}

/// An invalid line.
#[derive(Debug)]
pub(super) struct SyntaxError {
    pub(super) line: usize,
    pub(super) problem: String,
}

impl SyntaxError {
    fn new(line: usize, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        SyntaxError { line, problem }
    }
}

/// Parses the text of a file.
pub(super) fn parse(text: &str) -> Result<ConfFile, SyntaxError> {
    let mut file = ConfFile::default();
    let mut in_section = false;
    for (line, content) in joined_lines(text)? {
        // one line at a time, since `configparser` does not tell from which one a value comes
        let mut parser = Ini::new_from_defaults(goini_settings());
        let mut sections = parser
            .read(content)
            .map_err(|message| SyntaxError::new(line, without_position(&message)))?;
        let options = sections.remove(TOP_SECTION).unwrap_or_default();
        in_section |= !sections.is_empty();
        for (option, value) in options {
            let value = check_option(&option, value).map_err(|it| SyntaxError::new(line, it))?;
            if in_section {
                file.options_in_sections.push((line, option, value));
                continue;
            }
            let earlier = file.settings.iter().position(|it| it.option == option);
            let replaced_line = earlier.map(|index| file.settings.remove(index).line);
            let unquoted = unquote(&value);
            let rest = value
                .strip_prefix(unquoted)
                .filter(|_| !unquoted.is_empty());
            file.settings.push(Setting {
                line,
                option,
                value: unquoted.to_owned(),
                has_adjacent_comment: rest
                    .is_some_and(|rest| rest.len() > 1 && rest.starts_with(['#', ';'])),
                replaced_line,
            });
        }
    }
    Ok(file)
}

/// Settings with which `configparser` splits lines like goini.
fn goini_settings() -> IniDefault {
    let mut defaults = IniDefault::default();
    defaults.default_section = TOP_SECTION.into();
    defaults.delimiters = vec!['='];
    defaults.enable_inline_comments = false;
    defaults.inline_comment_symbols = Some(Vec::new());
    defaults
}

/// Removes `line 1:0: ` from a message of `configparser`.
fn without_position(message: &str) -> &str {
    message
        .split_once(": ")
        .map_or(message, |(_, problem)| problem)
}

/// Returns the lines with their numbers. A line that ends in a backslash continues with the next one.
fn joined_lines(text: &str) -> Result<Vec<(usize, String)>, SyntaxError> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    let mut continues = false;
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        let content = line.strip_suffix('\\').unwrap_or(line);
        match lines.last_mut() {
            Some((_, joined)) if continues => joined.push_str(content),
            _ => lines.push((number, content.to_owned())),
        }
        continues = line.ends_with('\\');
    }
    if continues {
        let last = text.lines().count();
        return Err(SyntaxError::new(last, "the file ends after a backslash"));
    }
    Ok(lines)
}

/// Returns the value of an option. `configparser` accepts lines without one, and names with spaces.
fn check_option(name: &str, value: Option<String>) -> Result<String, String> {
    let value = value.ok_or_else(|| format!("expected `option = value`, found {name:?}"))?;
    if name.contains(char::is_whitespace) {
        return Err(format!("option names cannot contain spaces: {name:?}"));
    }
    Ok(value)
}

/// Removes quotes around the whole value, or else a comment after it.
fn unquote(raw: &str) -> &str {
    for quote in ['"', '\''] {
        let inner = raw
            .strip_prefix(quote)
            .and_then(|raw| raw.strip_suffix(quote));
        if let Some(inner) = inner.filter(|inner| !inner.contains(quote)) {
            return inner;
        }
    }
    raw.split(['#', ';']).next().unwrap_or_default().trim()
}
