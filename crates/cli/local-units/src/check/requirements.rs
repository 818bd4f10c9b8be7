//! What the cluster would refuse: syntax errors and invalid `[X-Fleet]` sections.

use std::collections::BTreeSet;

use api_types::v2::FileProblem;
use model::requirements::{FilesError, OPTIONS, RequirementsError, VolumeError};
use terminal::output::error_chain;
use unit_directory::{DesiredUnitError, DirectoryError, SourceFile, UnitDirectory, desired_units};
use unitfile::ParseErrorKind;

use super::Units;
use super::names::most_similar;
use super::places::{Places, named_in};

/// How many problems of one file are reported.
const MAX_PER_FILE: usize = 20;

/// Returns the units, or everything that keeps the files from being applied.
pub(super) fn read(files: &[SourceFile]) -> Result<Units, BTreeSet<FileProblem>> {
    let is_complete = true;
    read_once(files, is_complete).map_err(|first| all_problems(files.to_vec(), first))
}

/// Returns the problems that were `found`, and those that they hide. The parser and the rules stop
/// at the first problem of a file, so the files are checked again without the faulty lines, until
/// no further problem appears.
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
            let concerns_whole_file = problem.line == 0;
            if concerns_whole_file {
                files.retain(|file| !is_concerned(file));
            } else if let Some(file) = files.iter_mut().find(|file| is_concerned(file)) {
                remove_line(file, problem.line);
            }
        }
        let is_complete = false;
        found = read_once(&files, is_complete).err().unwrap_or_default();
    }
    problems
}

/// Fails with the first problem of each file. `is_complete`: nothing has been removed from the files.
fn read_once(files: &[SourceFile], is_complete: bool) -> Result<Units, BTreeSet<FileProblem>> {
    match UnitDirectory::new(files) {
        Ok(directory) => desired_units(&directory).map_err(|errors| {
            let real = errors
                .iter()
                .filter(|error| !follows_from_others(error, is_complete));
            let places = Places::new(files);
            real.map(|error| unit_problem(error, &places)).collect()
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
                .filter(|error| is_complete || !follows_from_removal(error));
            Err(real.map(directory_problem).collect())
        }
    }
}

/// Whether an error only follows from another problem of its unit.
fn follows_from_others(error: &DesiredUnitError, is_complete: bool) -> bool {
    let DesiredUnitError::Requirements { source, .. } = error else {
        return false;
    };
    match source {
        // the files of a unit are not read while it has other problems
        RequirementsError::Files(FilesError::NoVersion) => true,
        // the option needs another one, whose line may have been removed
        RequirementsError::Volume(VolumeError::Needs(..) | VolumeError::NoVolume(_)) => {
            !is_complete
        }
        _ => false,
    }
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

fn unit_problem(error: &DesiredUnitError, places: &Places<'_>) -> FileProblem {
    let (name, mut message) = match error {
        DesiredUnitError::File(error) => return directory_problem(error),
        DesiredUnitError::Requirements { name, source } => (name, source.to_string()),
        DesiredUnitError::TooLarge { name, source } => (name, source.to_string()),
        DesiredUnitError::Tie { name, source } => (name, source.kind.to_string()),
    };
    let FileProblem { path, line, .. } = places.warning(name, String::new(), named_in(&message));
    if let DesiredUnitError::Requirements { source, .. } = error
        && let RequirementsError::UnknownOption(unknown) = source
        && let Some(similar) = most_similar(unknown, OPTIONS.iter().map(|option| option.name))
    {
        message += &format!("; did you mean {similar}=?");
    }
    FileProblem {
        path,
        line,
        error: true,
        message,
    }
}
