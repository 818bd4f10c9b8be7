//! The options `--var` and `--var-file`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use clap::Args;
use unit_directory::{FileKind, Placeholder, SourceFile, Variables, placeholders};

use crate::local_file::{self, MAX_SOURCE_BYTES};
use crate::output;

/// Words of Go's templates, as in `docker inspect --format`.
const GO_KEYWORDS: [&str; 2] = ["end", "else"];

/// The values for `{{NAME}}` in the files of a directory.
#[derive(Debug, Default, Args)]
pub(crate) struct VariableOptions {
    /// Replace {{NAME}} in unit files, drop-ins and credentials with VALUE
    #[arg(long = "var", value_name = "NAME=VALUE")]
    assignments: Vec<String>,
    /// Read variables from a file with one NAME=VALUE on each line; --var overrides them
    #[arg(long = "var-file", value_name = "FILE")]
    pub(crate) variable_files: Vec<PathBuf>,
}

/// Replaces the variables in the files of one directory.
#[derive(Clone)]
pub(crate) struct Substitution {
    /// None if the files are taken literally.
    variables: Option<Variables>,
    /// The names from `--var`. A file of variables may serve several directories.
    expected: BTreeSet<String>,
    used: BTreeSet<String>,
    missing: Vec<Placeholder>,
}

impl VariableOptions {
    /// Reads the variables.
    ///
    /// # Errors
    /// A file cannot be read, or an assignment is invalid.
    pub(crate) fn read(&self) -> anyhow::Result<Substitution> {
        let (mut variables, mut expected) = (Variables::default(), BTreeSet::new());
        for path in &self.variable_files {
            let name = path.display();
            let bytes = local_file::read(path, MAX_SOURCE_BYTES);
            let bytes = bytes.with_context(|| format!("cannot read {name}"))?;
            let text = unitfile::decode(&bytes).with_context(|| name.to_string())?;
            let result = variables.set_from_file(&text);
            result.map_err(|(line, error)| anyhow!("{name}:{line}: {error}"))?;
        }
        for assignment in &self.assignments {
            expected.insert(
                variables
                    .set(assignment)
                    .context("invalid --var")?
                    .to_owned(),
            );
        }
        let is_given = !(self.assignments.is_empty() && self.variable_files.is_empty());
        Ok(Substitution {
            variables: is_given.then_some(variables),
            expected,
            used: BTreeSet::new(),
            missing: Vec::new(),
        })
    }
}

impl Substitution {
    pub(crate) fn apply_to(&mut self, file: &mut SourceFile) {
        match &self.variables {
            Some(variables) => {
                let missing = variables.substitute(file, &mut self.used);
                self.missing.extend(missing);
            }
            // many configuration files have templates of their own
            None if matches!(file.kind, FileKind::Credential(_)) => {}
            None => {
                let found = placeholders(file).into_iter();
                let variables = found.filter(|it| !GO_KEYWORDS.contains(&it.name.as_str()));
                self.missing.extend(variables);
            }
        }
    }

    /// Warns of variables and placeholders that had no effect.
    ///
    /// # Errors
    /// Variables are given, and some are missing. The error has a line for each place.
    pub(crate) fn finish(mut self, directory: &Path) -> anyhow::Result<()> {
        self.missing.sort_by_key(|it| (it.path.clone(), it.line));
        let place =
            |it: &Placeholder| format!("{}:{}", directory.join(&it.path).display(), it.line);
        for name in self.expected.difference(&self.used) {
            output::eprint(&format!(
                "WARNING: --var {name} has no effect: no file has {{{{{name}}}}}"
            ));
        }
        let Some(first @ Placeholder { name, .. }) = self.missing.first() else {
            return Ok(());
        };
        if self.variables.is_none() {
            output::eprint(&format!(
                "WARNING: {}: {{{{{name}}}}} is taken literally; to replace it, add --var {name}=VALUE",
                place(first)
            ));
            return Ok(());
        }
        let line = |it @ Placeholder { name, .. }: &Placeholder| {
            format!(
                "{}: error: {{{{{name}}}}} has no value; add --var {name}=VALUE",
                place(it)
            )
        };
        bail!(Vec::from_iter(self.missing.iter().map(line)).join("\n"))
    }
}
