//! What the cluster would refuse: syntax errors and invalid `[X-Fleet]` sections.

use std::collections::BTreeSet;

use directory::{
    DesiredUnitError, DirectoryError, FileKind, SourceFile, UnitDirectory, desired_units,
    drop_in_targets,
};
use fleet::requirements::SECTION;
use fleet::v2::FileProblem;
use unitfile::{ParseErrorKind, UnitName, parse_source};

use crate::output::error_chain;

/// Everything that keeps the files from being applied.
pub(super) fn problems(files: &[SourceFile]) -> BTreeSet<FileProblem> {
    let directory = match UnitDirectory::new(files) {
        Ok(directory) => directory,
        Err(errors) => return errors.iter().map(directory_problem).collect(),
    };
    let errors = desired_units(&directory).err().unwrap_or_default();
    errors
        .iter()
        .map(|error| unit_problem(error, files))
        .collect()
}

fn directory_problem(error: &DirectoryError) -> FileProblem {
    let path = error.path().display().to_string();
    let (line, message) = match error {
        // the message of fleet 1.0 does not say what to do
        DirectoryError::Parse { source, .. } if source.kind == ParseErrorKind::NoAssignment => {
            let message = "the line has no \"=\"; if it continues the line before, end that one \
                           with a backslash";
            (source.line, message.to_owned())
        }
        DirectoryError::Parse { source, .. } => (source.line, source.kind.to_string()),
        error => {
            let message = error_chain(error);
            let message = message
                .strip_prefix(&format!("{path}: "))
                .unwrap_or(&message);
            (0, message.to_owned())
        }
    };
    FileProblem {
        path,
        line,
        error: true,
        message,
    }
}

fn unit_problem(error: &DesiredUnitError, files: &[SourceFile]) -> FileProblem {
    let (name, message) = match error {
        DesiredUnitError::File(error) => return directory_problem(error),
        DesiredUnitError::Requirements { name, source } => (name, source.to_string()),
        DesiredUnitError::Tie { name, source } => (name, source.kind.to_string()),
    };
    let (path, line) = find_line(name, &message, files);
    FileProblem {
        path,
        line,
        error: true,
        message,
    }
}

/// Finds the `[X-Fleet]` option of a unit that a message is about: it contains the option's value or
/// name.
pub(super) fn find_line(unit: &UnitName, message: &str, files: &[SourceFile]) -> (String, usize) {
    let mut best = (0, unit.to_string(), 0);
    for file in files.iter().filter(|file| belongs_to(file, unit)) {
        for line in parse_source(&file.content).unwrap_or_default() {
            let option = &line.option;
            let is_named = message.contains(&option.name);
            let has_value = !option.value.is_empty() && message.contains(&option.value);
            let score = 1 + 2 * usize::from(is_named) + usize::from(has_value);
            if option.section == SECTION && score >= best.0 {
                best = (score, file.path.display().to_string(), line.line);
            }
        }
    }
    (best.1, best.2)
}

fn belongs_to(file: &SourceFile, unit: &UnitName) -> bool {
    match &file.kind {
        FileKind::Unit(name) => name == unit || unit.template().as_ref() == Some(name),
        FileKind::DropIn { target, .. } => drop_in_targets(unit).contains(target),
        FileKind::Credential(_) | FileKind::Other => false,
    }
}
