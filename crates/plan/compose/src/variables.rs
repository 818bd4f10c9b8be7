//! `${NAME}` in the values of a Compose file, and the syntax of `.env`.
//!
//! A secret in a command is *kept* where possible: the Quadlet gets `${NAME}` instead of the value,
//! and systemd fills it in. Until the Quadlet is written, the name stands between `OPEN` and
//! `CLOSE`, so that it is not escaped like other uses of `$`.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use model::credentials::is_secret;

use crate::yaml::{Node, Value};
use crate::{Entry, Problem, Project};

/// The greatest length of a text with its variables, and of the nesting of their defaults.
const MAX_LENGTH: usize = 1 << 20;
const MAX_NESTING: usize = 16;

/// The bytes that all uses of variables and their files may add up to.
const MAX_TOTAL: usize = 32 << 20;

/// The keys in which a secret stays a variable, which systemd replaces when it starts the container.
pub(crate) const COMMANDS: [&str; 3] = ["command", "entrypoint", "healthcheck"];

/// They enclose the name of such a variable until the Quadlet is written.
pub(crate) const OPEN: char = '\u{e000}';
pub(crate) const CLOSE: char = '\u{e001}';

/// The names of the variables that a text has kept.
pub(crate) fn kept_in(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(OPEN).skip(1);
    parts.filter_map(|part| Some(part.split_once(CLOSE)?.0))
}

/// The values of variables. The caller's environment takes precedence over the file `.env`.
pub(crate) struct Variables<'a> {
    project: &'a dyn Project,
    /// The variables of `.env`.
    file: BTreeMap<String, String>,
    /// The variables of the `env_file` that is being read.
    local: BTreeMap<String, String>,
    /// The bytes that count against [`MAX_TOTAL`].
    used: Cell<usize>,
}

/// A text with its variables replaced.
#[derive(Default)]
struct Expansion {
    text: String,
    /// Whether the text may contain the value of a secret, because that could not be kept.
    has_secret: bool,
    /// Whether the text is part of a command.
    keeps_secrets: bool,
    problems: Vec<String>,
    /// The variables without a value that are not required with `?`.
    unset: Vec<String>,
}

impl<'a> Variables<'a> {
    pub(crate) fn of(project: &'a dyn Project, problems: &mut BTreeSet<Problem>) -> Self {
        let mut variables = Variables {
            project,
            file: BTreeMap::new(),
            local: BTreeMap::new(),
            used: Cell::new(0),
        };
        if project.entry(".env") == Entry::File {
            match variables.read_file(".env") {
                Ok(entries) => variables.file.extend(entries),
                Err(message) => drop(problems.insert(Problem { line: 1, message })),
            }
        }
        variables
    }

    pub(crate) fn get(&self, name: &str) -> Option<String> {
        // `${PWD}/data` means the directory of the file
        if name == "PWD" {
            return Some(".".to_owned());
        }
        if !self.is_within_limit() {
            return None;
        }
        let from_files = || self.local.get(name).or(self.file.get(name)).cloned();
        let value = self.project.variable(name).or_else(from_files)?;
        let is_allowed = self.spend(value.len());
        is_allowed.then_some(value)
    }

    /// Counts bytes, and returns whether the limit allows them.
    fn spend(&self, bytes: usize) -> bool {
        self.used.set(self.used.get().saturating_add(bytes));
        self.is_within_limit()
    }

    fn is_within_limit(&self) -> bool {
        self.used.get() <= MAX_TOTAL
    }

    /// Fails if the limit was exceeded. Variables have had no values since then.
    pub(crate) fn check_limit(&self) -> Result<(), Problem> {
        let message = format!(
            "the variables expand to more than {} MiB; put large values into files",
            MAX_TOTAL >> 20
        );
        self.is_within_limit()
            .then_some(())
            .ok_or(Problem { line: 1, message })
    }

    /// The names and values of the secrets in `.env` that can stay variables in a command.
    pub(crate) fn secrets(&self) -> Vec<(&str, &str)> {
        let all = self
            .file
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        Vec::from_iter(all.filter(|(name, value)| {
            is_secret(name) && is_word(value) && self.get(name).as_deref() == Some(value)
        }))
    }

    /// Replaces the variables in a node. `path` has the keys that lead to it.
    pub(crate) fn interpolate(
        &self,
        node: &mut Node,
        path: &[&str],
        problems: &mut BTreeSet<Problem>,
    ) {
        match &mut node.value {
            Value::Null => {}
            Value::List(items) => items
                .iter_mut()
                .for_each(|item| self.interpolate(item, path, problems)),
            Value::Map(entries) => entries.iter_mut().for_each(|(key, child)| {
                self.interpolate(child, &[path, &[key.as_str()]].concat(), problems)
            }),
            Value::Text(text) => {
                let mut expansion = Expansion {
                    keeps_secrets: matches!(path, ["services", _, key, ..] if COMMANDS.contains(key)),
                    ..Expansion::default()
                };
                self.expand(text, 0, &mut expansion);
                node.is_plain &= *text == expansion.text;
                *text = expansion.text;
                expansion
                    .problems
                    .extend(expansion.unset.iter().map(|name| not_set(name)));
                node.has_secret |= expansion.has_secret;
                problems.extend(
                    expansion
                        .problems
                        .into_iter()
                        .map(|message| node.problem(message)),
                );
            }
        }
    }

    /// Appends `text` to `result`, with `${NAME}` and `$NAME` replaced, and `$$` reduced to `$`.
    fn expand(&self, mut text: &str, nesting: usize, result: &mut Expansion) {
        while let Some((before, after)) = text.split_once('$') {
            if nesting > MAX_NESTING || result.text.len() > MAX_LENGTH || !self.is_within_limit() {
                let problem = "the variables make this value too large";
                result.problems.push(problem.to_owned());
                return;
            }
            result.text += before;
            let name = name_at(after);
            text = if let Some((inner, rest)) = in_braces(after) {
                self.substitute(inner, nesting, result);
                rest
            } else if name.is_empty() {
                if after.starts_with('{') {
                    // the failed search for `}` has read the whole rest, which counts against the
                    // limit
                    self.spend(after.len());
                }
                result.text.push('$');
                after.strip_prefix('$').unwrap_or(after)
            } else {
                self.substitute(name, nesting, result);
                &after[name.len()..]
            };
        }
        result.text += text;
    }

    /// Expands `NAME`, or `NAME` with one of `-`, `+` and `?`, each with or without `:` before it.
    ///
    /// `${A-x}` gives `x` if `A` is unset, `${A+x}` gives `x` if it is set, and `${A?}` reports a
    /// problem if it is unset. With the colon, an empty value counts as unset.
    fn substitute(&self, inner: &str, nesting: usize, result: &mut Expansion) {
        let name = name_at(inner);
        let (operation, mut value) = (&inner[name.len()..], self.get(name));
        if operation.starts_with(':') {
            value = value.filter(|value| !value.is_empty());
        }
        if result.keeps_secrets && is_secret(name) && value.as_deref().is_some_and(is_word) {
            value = Some(format!("{OPEN}{name}{CLOSE}"));
        } else {
            result.has_secret |= is_secret(name);
        }
        let operation = operation.strip_prefix(':').unwrap_or(operation);
        match (operation.split_at_checked(1), value) {
            (Some(("-", text)), None) | (Some(("+", text)), Some(_)) => {
                self.expand(text, nesting + 1, result);
            }
            (Some(("+", _)), None) => {}
            (Some(("-" | "?", _)), Some(value)) => result.text += &value,
            (None, Some(value)) if operation.is_empty() => result.text += &value,
            (Some(("?", _)), None) if !name.is_empty() => result.problems.push(not_set(name)),
            (None, None) if !name.is_empty() => result.unset.push(name.to_owned()),
            _ => result
                .problems
                .push(format!("malformed variable ${{{inner}}}; write $$ for a $")),
        }
    }

    /// Reads a file in the syntax of `.env`. podman would keep its quotes and comments.
    pub(crate) fn read_file(&mut self, path: &str) -> Result<BTreeMap<String, String>, String> {
        self.check_limit().map_err(|problem| problem.message)?;
        let text = self.project.read(path);
        let text = text.map_err(|error| {
            format!("cannot read {path}: {error}; correct that, and convert again")
        })?;
        self.spend(text.len());
        // a lone `\r` ends a line only in a file that has no `\n` between its lines
        let line_end = if text.trim_end().contains('\n') {
            "\r\n"
        } else {
            "\r"
        };
        let text = text.trim_start_matches('\u{feff}').replace(line_end, "\n") + "\n";
        let read = self.read_lines(&text, path);
        let entries = std::mem::take(&mut self.local);
        read.map(|()| entries)
    }

    /// Reads lines such as `A=1`, `A: 1` and `export A=1` into `self.local`. A bare `A` takes the
    /// value that the variable has already. A quoted value may span lines.
    fn read_lines(&mut self, mut rest: &str, path: &str) -> Result<(), String> {
        while let Some((line, next)) = rest.split_once('\n') {
            let is_comment = line.trim_start().starts_with('#');
            let end = line.find(['=', ':']).filter(|_| !is_comment);
            let name = line[..end.unwrap_or(line.len())].trim();
            let name = name.strip_prefix("export ").unwrap_or(name).trim();
            let Some(end) = end else {
                if let Some(value) = self.get(name)
                    && !is_comment
                    && !name.is_empty()
                {
                    self.local.insert(name.to_owned(), value);
                }
                rest = next;
                continue;
            };
            let (value, after_value) = self.value_at(&rest[end + 1..]).ok_or_else(|| {
                format!("the value of {name} in {path} lacks its closing quote; add it")
            })?;
            if let Some(problem) = value.problems.first() {
                return Err(format!("{name} in {path}: {problem}"));
            }
            self.local.insert(name.to_owned(), value.text);
            rest = after_value;
        }
        Ok(())
    }

    /// Returns the value at the beginning of a text, and the lines after it.
    fn value_at<'t>(&self, text: &'t str) -> Option<(Expansion, &'t str)> {
        let expanded = |text: &str| {
            let mut expansion = Expansion::default();
            self.expand(text, 0, &mut expansion);
            expansion
        };
        let start = text.trim_start_matches([' ', '\t']);
        let Some(quote) = start.chars().next().filter(|c| ['"', '\''].contains(c)) else {
            let (line, rest) = text.split_once('\n')?;
            return Some((expanded(line.split(" #").next()?.trim()), rest));
        };
        let (mut value, mut chars) = (String::new(), start[1..].chars());
        loop {
            match chars.next()? {
                '\\' => match (chars.next()?, quote) {
                    (char, _) if char == quote => value.push(char),
                    ('n', '"') => value.push('\n'),
                    ('r', '"') => value.push('\r'),
                    ('t', '"') => value.push('\t'),
                    ('\\', '"') => value.push('\\'),
                    ('$', '"') => value += "$$",
                    (char, _) => value.extend(['\\', char]),
                },
                char if char == quote => break,
                char => value.push(char),
            }
        }
        let value = if quote == '"' {
            expanded(&value)
        } else {
            Expansion {
                text: value,
                ..Expansion::default()
            }
        };
        Some((value, chars.as_str().split_once('\n')?.1))
    }
}

fn not_set(name: &str) -> String {
    format!("the variable {name} is not set; set it in .env, and convert again")
}

/// Whether a value needs no quotes. Only such a secret can be kept, because the command is split
/// and quoted without its value.
fn is_word(value: &str) -> bool {
    !value.is_empty()
        && value
            .chars()
            .all(|c| c.is_ascii_graphic() && !"\"'\\".contains(c))
}

fn name_at(text: &str) -> &str {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let name = &text[..text.find(|c| !is_part(c)).unwrap_or(text.len())];
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        ""
    } else {
        name
    }
}

/// Splits `{inner}rest`.
fn in_braces(text: &str) -> Option<(&str, &str)> {
    let (text, mut depth) = (text.strip_prefix('{')?, 1);
    let end = text.find(|char| {
        depth += i32::from(char == '{') - i32::from(char == '}');
        depth == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}
