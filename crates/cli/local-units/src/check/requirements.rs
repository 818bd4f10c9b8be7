//! What the cluster would refuse: syntax errors and invalid `[X-Fleet]` sections.

use std::collections::BTreeSet;

use api_types::v2::FileProblem;
use model::requirements::{FilesError, RequirementsError, SECTION, VolumeError};
use terminal::output::error_chain;
use unit_directory::{
    DesiredUnitError, DirectoryError, FileKind, SourceFile, UnitDirectory, desired_units,
};
use unitfile::{ParseErrorKind, UnitName, drop_in_targets, parse_source};

use super::Units;
use crate::files::is_added_drop_in;

/// How many problems of one file are reported.
const MAX_PER_FILE: usize = 20;

/// Returns the units, or everything that keeps the files from being applied.
pub(super) fn read(files: &[SourceFile]) -> Result<Units, BTreeSet<FileProblem>> {
    read_once(files, true).map_err(|first| all_problems(files.to_vec(), first))
}

/// The parser and the rules stop at the first problem of a file. The files are therefore checked again
/// without the lines that have a problem, until no further one appears.
fn all_problems(
    mut files: Vec<SourceFile>,
    mut found: BTreeSet<FileProblem>,
) -> BTreeSet<FileProblem> {
    let mut problems = BTreeSet::new();
    for _ in 0..MAX_PER_FILE {
        let known = problems.len();
        problems.extend(found.iter().cloned());
        if problems.len() == known {
            break;
        }
        for problem in &found {
            let is_concerned = |file: &SourceFile| file.path.as_os_str() == problem.path.as_str();
            if problem.line == 0 {
                files.retain(|file| !is_concerned(file));
            } else if let Some(file) = files.iter_mut().find(|file| is_concerned(file)) {
                remove_line(file, problem.line);
            }
        }
        found = read_once(&files, false).err().unwrap_or_default();
    }
    // the files of a unit are not read while it has other problems
    let follows_from_others = FilesError::NoVersion.to_string();
    problems.retain(|problem| problem.message != follows_from_others);
    problems
}

/// Fails with the first problem of each file. `is_complete`: nothing has been removed from the files.
fn read_once(files: &[SourceFile], is_complete: bool) -> Result<Units, BTreeSet<FileProblem>> {
    match UnitDirectory::new(files) {
        Ok(directory) => desired_units(&directory).map_err(|errors| {
            let real = errors.iter().filter(|it| is_complete || !lacks_option(it));
            real.map(|it| unit_problem(it, files)).collect()
        }),
        Err(errors) => {
            let follows_from_removal = |error: &&DirectoryError| {
                matches!(
                    error,
                    DirectoryError::Empty(_) | DirectoryError::StrayDropIn(_)
                )
            };
            let real = errors
                .iter()
                .filter(|it| is_complete || !follows_from_removal(it));
            Err(real.map(directory_problem).collect())
        }
    }
}

/// Whether an option needs another one, whose line may have been removed.
fn lacks_option(error: &DesiredUnitError) -> bool {
    matches!(
        error,
        DesiredUnitError::Requirements {
            source: RequirementsError::Volume(VolumeError::Needs(..) | VolumeError::NoVolume(_)),
            ..
        }
    )
}

/// Empties a line, so that the others keep their numbers.
fn remove_line(file: &mut SourceFile, number: usize) {
    let text = unitfile::decode_lossy(&file.content);
    let mut lines: Vec<&str> = text.split('\n').collect();
    let Some(line) = lines.get_mut(number - 1) else {
        return;
    };
    // the options after a broken header belong to no section that is checked
    *line = if line.trim_start().starts_with('[') {
        "[X-Removed]"
    } else {
        ""
    };
    file.content = lines.join("\n").into_bytes();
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
        DesiredUnitError::TooLarge { name, source } => (name, source.to_string()),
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
            let is_named = message
                .split(|c: char| !c.is_alphanumeric() && c != '-')
                .any(|word| word == option.name);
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
        FileKind::DropIn { .. } if is_added_drop_in(file) => false,
        FileKind::DropIn { target, .. } => drop_in_targets(unit).contains(target),
        FileKind::Credential(_) | FileKind::Other => false,
    }
}
