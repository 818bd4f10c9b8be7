//! Converts a Compose or Swarm stack file to a directory of Quadlets.
//!
//! Each key is taken out of the document when it is converted. What remains at the end is reported,
//! so no key can be dropped silently. `tests/convert/schema.rs` checks that for each key of the
//! specification.
//!
//! | file | content |
//! |---|---|
//! | `yaml` | the document, with the line of each value |
//! | `merge` | several documents in one file |
//! | `printed` | the output of `docker compose config` |
//! | `variables` | `${NAME}`, and the syntax of `.env` |
//! | `types` | values that must be booleans, numbers or plain text |
//! | `service`, `options`, `environment`, `lifecycle`, `restart`, `networks`, `domains` | the keys of a service |
//! | `mounts`, `project_paths`, `secrets` | its volumes and files |
//! | `unit` | the text of a Quadlet |
//!
//! The crate has no clock, no randomness and no I/O: a [`Project`] reads the files.

mod domains;
mod environment;
mod lifecycle;
mod merge;
mod mounts;
mod networks;
mod options;
mod printed;
mod project_paths;
mod restart;
mod secrets;
mod service;
mod types;
mod unit;
mod variables;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};

use unit::Unit;
use variables::Variables;
use yaml::Node;

/// Prints a project as one file, without this computer's paths and secrets.
pub const PRINT_COMMAND: &str = "docker compose config --no-interpolate --no-path-resolution";

/// Begins a `.volume` that replaces a directory of the project. The path follows.
pub const STANDS_FOR: &str = "# Stands for ./";

/// The directory of a Compose file. Paths are relative to it.
pub trait Project {
    /// Its absolute path.
    fn directory(&self) -> String;
    /// Reads a text file.
    ///
    /// # Errors
    /// The reason why it cannot be read.
    fn read(&self, path: &str) -> Result<String, String>;
    /// What is at a path.
    fn entry(&self, path: &str) -> Entry;
    /// Whether a directory has only a few text files that every user may read, as a configuration does.
    fn is_public_text(&self, path: &str) -> bool;
    /// A variable of the caller's environment.
    fn variable(&self, name: &str) -> Option<String>;

    /// Whether the cluster's front is to replace the project's own proxy.
    fn uses_front(&self) -> bool;
}

/// What a [`Project`] has at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry {
    /// Nothing, or an empty directory.
    Nothing,
    /// A file.
    File,
    /// A directory with files.
    Directory,
}

/// A file of the new directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// It has this text.
    Text(String),
    /// It is a copy of this file or directory of the project.
    Copy(String),
    /// It is a directory, which may stay empty.
    Directory,
}

/// Something in the Compose file that needs a person.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{line}: {message}")]
pub struct Problem {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong, and the remedy.
    pub message: String,
}

/// The result of [`convert`].
#[derive(Debug, Default)]
pub struct Conversion {
    /// The files by their paths. Those in `credentials/` are secret.
    pub files: BTreeMap<String, Output>,
    /// What the files lack.
    pub problems: BTreeSet<Problem>,
    /// What works in another way than with Compose.
    pub notes: BTreeSet<Problem>,
}

/// Converts the text of a Compose file. All units begin with `name`, so that several applications can
/// have a `db`.
///
/// # Errors
/// The text is no Compose file.
pub fn convert(text: &str, name: &str, project: &dyn Project) -> Result<Conversion, Problem> {
    let lines = (1..)
        .zip(text.lines())
        .filter(|(_, line)| line.contains('\u{a0}'));
    let suspects = BTreeSet::from_iter(lines.map(|(number, _)| number));
    // text copied from a web UI may have no-break spaces, which cause errors up to a line away
    let explain = |Problem { line, mut message }| {
        if let Some(near) = suspects.range(line.saturating_sub(1)..=line + 1).next() {
            message +=
                &format!(" (line {near} has a no-break space, U+00A0; replace it with a space)");
        }
        Problem { line, message }
    };
    let converted =
        yaml::parse(text).and_then(|it| convert_document(merge::documents(it), name, project));
    let mut conversion = converted.map_err(explain)?;
    conversion.problems = conversion.problems.into_iter().map(explain).collect();
    Ok(conversion)
}

fn convert_document(
    mut document: Node,
    name: &str,
    project: &dyn Project,
) -> Result<Conversion, Problem> {
    let mut result = Conversion::default();
    let variables = Variables::of(project, &mut result.problems);
    // the parser has resolved the anchors, so the `x-` keys are no longer needed
    document.take_extensions();
    printed::restore(
        &mut document,
        &project.directory(),
        &variables,
        &mut result.notes,
    );
    variables.interpolate(&mut document, &[], &mut result.problems);
    variables.check_limit()?;
    result.problems.extend(types::check(&mut document));
    let services = document.take("services").map(Node::into_entries);
    let services = services.filter(|it| !it.is_empty());
    let services = services.ok_or_else(|| document.problem("the file has no \"services\""))?;
    let mut definitions = |key| {
        let entries = document.take(key).map(Node::into_entries);
        BTreeMap::from_iter(entries.unwrap_or_default())
    };
    let mut converter = Converter {
        name: unit::safe_name(name),
        project,
        variables,
        networks: definitions("networks"),
        volumes: definitions("volumes"),
        secrets: definitions("secrets"),
        configs: definitions("configs"),
        services: BTreeMap::from_iter(services),
        left_out: BTreeSet::new(),
        project_paths: BTreeMap::new(),
        implied_volumes: BTreeMap::new(),
        result,
    };
    document.take("version");
    document.take("name");
    converter.report_rest(document, "");
    converter.convert_services();
    converter.variables.check_limit()?;
    Ok(converter.result)
}

/// The definitions that all services share, and the result so far.
struct Converter<'a> {
    name: String,
    project: &'a dyn Project,
    variables: Variables<'a>,
    services: BTreeMap<String, Node>,
    networks: BTreeMap<String, Node>,
    volumes: BTreeMap<String, Node>,
    secrets: BTreeMap<String, Node>,
    configs: BTreeMap<String, Node>,
    /// The services of profiles that are not active.
    left_out: BTreeSet<String>,
    project_paths: BTreeMap<String, project_paths::Users>,
    /// The volumes that the conversion has added, by name, each with the mount that it replaces.
    implied_volumes: BTreeMap<String, String>,
    result: Conversion,
}

impl Converter<'_> {
    /// The name in the cluster of a service, a volume, a network or a secret.
    fn own_name(&self, name: &str) -> String {
        let name = unit::safe_name(name);
        match name.strip_prefix(&self.name) {
            Some(rest) if rest.is_empty() || rest.starts_with(['-', '_']) => name,
            _ => format!("{}-{name}", self.name),
        }
    }

    fn write(&mut self, line: usize, path: String, output: Output) {
        if self.result.files.get(&path).is_some_and(|it| *it != output) {
            let message = format!("{path} would be written twice; rename one of its sources");
            self.result.problems.insert(Problem { line, message });
        } else {
            self.result.files.insert(path, output);
        }
    }

    fn write_unit(&mut self, line: usize, path: String, unit: &Unit) {
        self.write(line, path, Output::Text(unit.to_text()));
    }

    /// Records a problem: something that the converted files lack.
    fn report(&mut self, node: &Node, message: impl Into<String>) {
        self.result.problems.insert(node.problem(message));
    }

    /// Records a note: something that is converted, but works differently than with Compose.
    fn note(&mut self, node: &Node, message: impl Into<String>) {
        self.result.notes.insert(node.problem(message));
    }

    /// Notes the keys of a map other than `used`, where the service works without them.
    fn note_ignored(&mut self, node: &Node, path: &str, used: &[&str]) {
        for (key, value) in node.keys().into_iter().zip(node.children()) {
            if !used.contains(&key) && !key.starts_with("x-") {
                self.note(
                    value,
                    format!(
                        "{path}.{key} is ignored; the keys that count here are {}",
                        used.join(", ")
                    ),
                );
            }
        }
    }

    /// Reports the keys that no conversion has taken. `path` is that of the node.
    fn report_rest(&mut self, mut node: Node, path: &str) {
        node.take_extensions();
        for (key, value) in node.into_entries() {
            let (remedy, name) = (options::remedy(&key), format!("{path}.{key}"));
            let name = name.trim_start_matches('.');
            self.report(&value, format!("{name} is not converted; {remedy}"));
        }
    }
}
