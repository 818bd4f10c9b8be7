//! The options `--var` and `--var-file`.
//!
//! A placeholder is a `{{NAME}}` in a file. Without either option, placeholders stay as they are.
//! The cluster remembers which variables a set was applied with, so that a forgotten option does
//! not replace a password with `{{PASSWORD}}`.

mod comments;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use api_types::warning::WarningKind;
use clap::Args;
use client::Client;
use model::credentials::LITERAL_BRACES;
use model::deployment::VariableNames;
use terminal::warnings;
use unit_directory::{
    FileKind, Placeholder, SourceFile, Substituted, Unset, Variables, environment_warnings,
    fill_from_stored, placeholders,
};
use unitfile::{UnitFile, UnitName};

use crate::local_file::{self, MAX_SOURCE_BYTES};
pub use comments::Comments;

/// Words of Go's templates, as in `docker inspect --format`.
const GO_KEYWORDS: [&str; 2] = ["end", "else"];

/// The values for `{{NAME}}` in the files of a directory.
#[derive(Debug, Default, Args)]
pub struct VariableOptions {
    /// Replace {{NAME}} in unit files, drop-ins and credentials with VALUE
    #[arg(long = "var", value_name = "NAME=VALUE")]
    assignments: Vec<String>,
    /// Read variables from a file with one NAME=VALUE on each line; --var overrides them
    #[arg(long = "var-file", value_name = "FILE")]
    pub variable_files: Vec<PathBuf>,
}

/// Replaces the variables in the files of one directory.
#[derive(Clone, Default)]
pub(crate) struct Substitution {
    /// None if the files are taken literally.
    variables: Option<Variables>,
    /// The names from `--var`, which get a warning if no file uses them. Those from `--var-file` do
    /// not, because that file may serve several directories.
    expected: BTreeSet<String>,
    used: UsedVariables,
    /// The placeholders without a value: errors if variables are given, and otherwise a warning.
    missing: Vec<Placeholder>,
    /// The values that systemd would alter, each with the reason.
    altered: Vec<(Placeholder, &'static str)>,
    /// The files that the values would make too large, each with the error.
    too_large: Vec<(PathBuf, String)>,
}

/// What has become of the placeholders of a directory.
#[derive(Clone, Default)]
pub struct UsedVariables {
    /// The variables that got a value, empty or not.
    pub names: VariableNames,
    /// The values that end at a comment.
    pub comments: Comments,
    /// The placeholders that stay, because no variables are given.
    literal: Vec<Placeholder>,
    /// The placeholders that got an empty value, and leave nothing of a credential.
    emptied_credentials: Vec<Placeholder>,
    /// The other placeholders that got an empty value, which is often intended.
    emptied_parts: Vec<Placeholder>,
    /// The secrets that lack their values, by file and line.
    unset: BTreeMap<(PathBuf, usize), Unset>,
}

impl UsedVariables {
    /// Warns of the secrets that are empty, or still `$NAME`.
    pub fn warn_of_unset(&self, directory: &Path, allow_empty: bool) {
        for ((path, line), unset) in &self.unset {
            let place = format!("{}:{line}", directory.join(path).display());
            unset
                .warning(place, allow_empty)
                .iter()
                .for_each(warnings::warn);
        }
    }

    fn note_unset(&mut self, file: &SourceFile, found: Vec<(usize, Unset)>) {
        self.unset.extend(
            found
                .into_iter()
                .map(|(line, unset)| ((file.path.clone(), line), unset)),
        );
    }

    /// Whether a placeholder has no value, an empty one, or one that ends at a comment.
    pub fn has_gaps(&self) -> bool {
        !(self.literal.is_empty()
            && self.emptied_credentials.is_empty()
            && self.emptied_parts.is_empty()
            && self.comments.is_empty())
    }

    /// Warns of the placeholders that the set has had a value for, and that are empty.
    pub fn warn_of_emptied(&self, known: &VariableNames, directory: &Path) {
        let emptied = self.emptied_parts.iter();
        for placeholder in emptied.filter(|empty| known.filled.contains(&empty.name)) {
            let (place, name) = (place(directory, placeholder), &placeholder.name);
            warnings::warn(&WarningKind::EmptyVariable.says(format!(
                "{place}: {{{{{name}}}}} is empty, but had a value in the last apply"
            )));
        }
    }

    /// Returns an error for each placeholder whose variable is `known` from the last apply, and
    /// that now stays unreplaced or leaves a credential empty.
    pub fn forgotten(
        &self,
        known: &VariableNames,
        directory: &Path,
        allow_empty: bool,
    ) -> Vec<String> {
        let error = |placeholder: &Placeholder, problem: &str, remedy: &str| {
            let (place, name) = (place(directory, placeholder), &placeholder.name);
            format!(
                "{place}: error: {{{{{name}}}}} {problem}, but had a value in the last apply; add {remedy}"
            )
        };
        let mut errors = Vec::new();
        for placeholder in &self.literal {
            if known.contains(&placeholder.name) {
                let remedy = format!("--var-file, or --var {}=VALUE", placeholder.name);
                errors.push(error(placeholder, "has no value", &remedy));
            }
        }
        for placeholder in &self.emptied_credentials {
            if !allow_empty && known.filled.contains(&placeholder.name) {
                let remedy = "--allow-empty if that is intended";
                errors.push(error(placeholder, "is empty", remedy));
            }
        }
        errors
    }
}

/// The variables that the selected sets were applied with.
pub async fn remembered_variables(
    client: &Client,
    is_selected: impl Fn(&str) -> bool,
) -> anyhow::Result<VariableNames> {
    let sets = client.brief_sets().await;
    let sets = sets.context("Error retrieving the variables of the set")?;
    let selected = sets.iter().filter(|set| is_selected(&set.name));
    Ok(selected.fold(VariableNames::default(), |all, set| {
        all.over(&set.variables)
    }))
}

/// Fills the placeholders in a unit's new file with the values that `apply` has put into the stored
/// file, so that `start --replace` keeps them. Warns if such a value is not found.
pub async fn keep_values(
    client: &Client,
    unit: &UnitName,
    file: UnitFile,
) -> anyhow::Result<UnitFile> {
    let placeholders_of = |file: &UnitFile| {
        own_placeholders(&SourceFile {
            content: file.to_string().into_bytes(),
            kind: FileKind::Unit(unit.clone()),
            path: PathBuf::new(),
            link_target: None,
            parts: Vec::new(),
        })
    };
    if placeholders_of(&file).is_empty() {
        return Ok(file);
    }
    // a server without this list has no sets either
    let units = client.unit_summaries().await.unwrap_or_default();
    let Some(own) = units.iter().find(|summary| summary.name == unit.as_str()) else {
        return Ok(file);
    };
    let known = remembered_variables(client, |set| set == own.set).await?;
    let stored = client.unit(unit.as_str()).await?;
    let stored = stored
        .and_then(|unit| client::unit_file(&unit).ok())
        .unwrap_or_default();
    let file = fill_from_stored(&file, &stored, |name| known.contains(name));
    if let Some(Placeholder { name, .. }) = placeholders_of(&file)
        .iter()
        .find(|placeholder| known.contains(&placeholder.name))
    {
        warnings::warn(&WarningKind::LiteralPlaceholder.says(format!(
            "{unit}: {{{{{name}}}}} is taken literally, but had a value in the last apply of set {}; \
             use \"fleetctl apply --var {name}=VALUE\"",
            own.set
        )));
    }
    Ok(file)
}

/// The placeholders of a file, without the words of Go's templates.
fn own_placeholders(file: &SourceFile) -> Vec<Placeholder> {
    let mut found = placeholders(file);
    found.retain(|placeholder| !GO_KEYWORDS.contains(&placeholder.name.as_str()));
    found
}

/// Whether a placeholder in a credential is in the only line, or in a line `NAME=VALUE`. Others are
/// usually templates of the program that reads the file.
fn stands_for_secret(credential: &SourceFile, placeholder: &Placeholder) -> bool {
    let text = String::from_utf8_lossy(&credential.content);
    let line = text.lines().nth(placeholder.line - 1).unwrap_or_default();
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    line.trim() == text.trim() || line.split_once('=').is_some_and(|(name, _)| is_name(name))
}

/// Whether a credential declares that its placeholders without a value are ordinary text.
fn has_literal_braces(file: &SourceFile) -> bool {
    let mut lines = file.content.split(|byte| *byte == b'\n');
    is_credential(file) && lines.any(|line| line.trim_ascii() == LITERAL_BRACES.as_bytes())
}

fn is_credential(file: &SourceFile) -> bool {
    matches!(file.kind, FileKind::Credential(_))
}

fn place(directory: &Path, placeholder: &Placeholder) -> String {
    format!(
        "{}:{}",
        directory.join(&placeholder.path).display(),
        placeholder.line
    )
}

/// The credentials that systemd reads as environment files.
fn environment_files(files: &[SourceFile]) -> Vec<&SourceFile> {
    let mut names = BTreeSet::new();
    if !files.iter().any(is_credential) {
        return Vec::new();
    }
    for unit in files
        .iter()
        .filter(|file| !is_credential(file))
        .flat_map(SourceFile::parse)
    {
        let values = unit.values("Service", "EnvironmentFile");
        let named =
            values.filter_map(|value| value.trim().trim_start_matches('-').strip_prefix("%d/"));
        names.extend(named.map(str::to_owned));
    }
    let is_named = |file: &&SourceFile| matches!(&file.kind, FileKind::Credential(name) if names.contains(name));
    files.iter().filter(is_named).collect()
}

impl VariableOptions {
    /// Reads the variables.
    ///
    /// # Errors
    /// A file cannot be read, or an assignment is invalid.
    pub(crate) fn read(&self) -> anyhow::Result<Substitution> {
        let (mut variables, mut expected) = (Variables::default(), BTreeSet::new());
        let mut files = Vec::new();
        for path in &self.variable_files {
            files.push((path.as_path(), read_file(path, &mut variables)?));
        }
        for assignment in &self.assignments {
            let name = variables.set(assignment).context("invalid --var")?;
            expected.insert(name.to_owned());
        }
        let is_given = !(self.assignments.is_empty() && self.variable_files.is_empty());
        let comments = Comments::new(&variables, &files)?;
        Ok(Substitution {
            variables: is_given.then_some(variables),
            expected,
            used: UsedVariables {
                comments,
                ..UsedVariables::default()
            },
            ..Substitution::default()
        })
    }
}

/// Adds the variables of a file, and prints its warnings. Returns its text.
///
/// # Errors
/// The file cannot be read, or a line is invalid.
pub fn read_file(path: &Path, variables: &mut Variables) -> anyhow::Result<String> {
    let name = path.display();
    let bytes = local_file::read(path, MAX_SOURCE_BYTES);
    let bytes = bytes.with_context(|| format!("cannot read {name}"))?;
    let text = unitfile::decode(&bytes).with_context(|| name.to_string())?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let result = variables.set_from_file(&text);
    let warnings = result.map_err(|(line, error)| anyhow!("{name}:{line}: {error}"))?;
    for (line, warning) in warnings {
        warnings::warn(&WarningKind::VariableSyntax.says(format!("{name}:{line}: {warning}")));
    }
    Ok(text)
}

/// The lines in the syntax of `.env` among the variables of a project's containers.
fn quoted_for_podman(files: &[SourceFile]) -> impl Iterator<Item = (&SourceFile, usize)> {
    let containers = files
        .iter()
        .filter(|file| file.path.extension().is_some_and(|it| it == "container"));
    let containers = containers
        .flat_map(SourceFile::parse)
        .filter(|it| model::files::project(it).is_some());
    let read = |it: unitfile::UnitFile| {
        Vec::from_iter(it.values("Container", "EnvironmentFile").map(str::to_owned))
    };
    let paths = BTreeSet::from_iter(containers.flat_map(read));
    let is_read = move |file: &&SourceFile| matches!(&file.kind, FileKind::Credential(name) if paths.contains(&format!("%d/{name}")));
    let is_quoted = |line: &str| {
        let value = line
            .split_once('=')
            .filter(|_| !line.starts_with('#'))
            .map_or("", |it| it.1.trim());
        line.starts_with("export ")
            || ['"', '\'']
                .iter()
                .any(|it| value.starts_with(*it) && value.ends_with(*it))
    };
    files.iter().filter(is_read).flat_map(move |file| {
        let text = unitfile::decode_lossy(&file.content);
        Vec::from_iter(
            (1..)
                .zip(text.lines())
                .filter(|(_, line)| is_quoted(line))
                .map(|(number, _)| (file, number)),
        )
    })
}

impl Substitution {
    /// Replaces the placeholders in a file, and collects the problems for [`Self::finish`].
    pub(crate) fn apply_to(&mut self, file: &mut SourceFile) {
        if is_credential(file) {
            self.used.comments.note(file);
        }
        let Some(variables) = &self.variables else {
            self.apply_without_variables(file);
            return;
        };
        match variables.substitute(file) {
            Ok(found) => self.note_substitution(file, found),
            Err(error) => self.too_large.push((file.path.clone(), error.to_string())),
        }
    }

    fn note_substitution(&mut self, file: &SourceFile, found: Substituted) {
        let names = &mut self.used.names;
        names
            .filled
            .extend(found.filled.into_iter().map(|filled| filled.name));
        names
            .empty
            .extend(found.empty.iter().map(|empty| empty.name.clone()));
        if is_credential(file) && file.content.trim_ascii().is_empty() {
            self.used.emptied_credentials.extend(found.empty);
        } else {
            self.used.emptied_parts.extend(found.empty);
        }
        if !has_literal_braces(file) {
            self.missing.extend(found.missing);
        }
        self.used.note_unset(file, found.unset);
        self.altered.extend(found.altered);
    }

    /// Blanks the optional sections, which depend on a `{{NAME?}}`, and keeps all other
    /// placeholders. The first that looks like a forgotten variable counts as missing.
    fn apply_without_variables(&mut self, file: &mut SourceFile) {
        let optional = Variables::default().select_sections(file);
        self.used.emptied_parts.extend(optional);
        let found = own_placeholders(file);
        let suspect = found
            .iter()
            .find(|placeholder| !is_credential(file) || stands_for_secret(file, placeholder));
        self.missing
            .extend(suspect.filter(|_| !has_literal_braces(file)).cloned());
        self.used.literal.extend(found);
    }

    /// Warns of the values that would not reach a program as they were typed.
    fn warn_of_alterations(&self, directory: &Path, files: &[SourceFile]) {
        let environments = environment_files(files);
        // systemd parses unit files and environment files, but passes other credentials on as they
        // are
        let is_parsed = |path: &PathBuf| {
            environments.iter().any(|file| file.path == *path)
                || !SourceFile::new(path.clone()).is_ok_and(|file| is_credential(&file))
        };
        let mut warnings = BTreeSet::new();
        for (placeholder, reason) in self
            .altered
            .iter()
            .filter(|(altered, _)| is_parsed(&altered.path))
        {
            let (place, name) = (place(directory, placeholder), &placeholder.name);
            warnings.insert(format!(
                "{place}: systemd alters the value of {{{{{name}}}}}: {reason}"
            ));
        }
        for file in &environments {
            for (line, warning) in environment_warnings(&file.content) {
                warnings.insert(format!(
                    "{}:{line}: {warning}",
                    directory.join(&file.path).display()
                ));
            }
        }
        for (file, line) in quoted_for_podman(files) {
            warnings.insert(format!(
                "{}:{line}: podman takes \"export\" and quotes as they are; remove them",
                directory.join(&file.path).display()
            ));
        }
        for warning in warnings {
            warnings::warn(&WarningKind::VariableSyntax.says(warning));
        }
    }

    /// Warns of variables and placeholders that had no effect.
    ///
    /// # Errors
    /// Variables are given, and some are missing. The error has a line for each place.
    pub(crate) fn finish(
        mut self,
        directory: &Path,
        files: &[SourceFile],
    ) -> anyhow::Result<UsedVariables> {
        if let Some((path, error)) = self.too_large.first() {
            bail!("{}: error: {error}", directory.join(path).display());
        }
        self.warn_of_alterations(directory, files);
        for file in files.iter().filter(|file| is_credential(file)) {
            self.used
                .note_unset(file, Unset::in_credential(&file.content));
        }
        self.missing
            .sort_by_key(|placeholder| (placeholder.path.clone(), placeholder.line));
        let place = |placeholder: &Placeholder| place(directory, placeholder);
        for name in self
            .expected
            .iter()
            .filter(|name| !self.used.names.contains(name))
        {
            warnings::warn(&WarningKind::UnusedVariable.says(format!(
                "--var {name} has no effect: no file has {{{{{name}}}}}"
            )));
        }
        let Some(first @ Placeholder { name, .. }) = self.missing.first() else {
            return Ok(self.used);
        };
        if self.variables.is_none() {
            warnings::warn(&WarningKind::LiteralPlaceholder.says(format!(
                "{}: {{{{{name}}}}} is taken literally; to replace it, add --var {name}=VALUE",
                place(first)
            )));
            return Ok(self.used);
        }
        let line = |placeholder @ Placeholder { name, .. }: &Placeholder| {
            format!(
                "{}: error: {{{{{name}}}}} has no value; add --var {name}=VALUE",
                place(placeholder)
            )
        };
        bail!(Vec::from_iter(self.missing.iter().map(line)).join("\n"))
    }
}
