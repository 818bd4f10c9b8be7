//! Finds the file and the line that a problem of a unit is about.

use std::collections::BTreeMap;

use api_types::v2::FileProblem;
use model::requirements::SECTION;
use unit_directory::{FileKind, SourceFile};
use unitfile::{UnitName, UnitOption, drop_in_targets, parse_source};

use crate::files::is_added_drop_in;

/// The unit files and drop-ins, by their unit or the name of their directory.
pub(super) struct Places<'a>(BTreeMap<&'a str, Vec<&'a SourceFile>>);

impl<'a> Places<'a> {
    pub(super) fn new(sources: &'a [SourceFile]) -> Self {
        let mut files: BTreeMap<&str, Vec<&SourceFile>> = BTreeMap::new();
        for source in sources.iter().filter(|it| !is_added_drop_in(it)) {
            let target = match &source.kind {
                FileKind::Unit(name) => name.as_str(),
                FileKind::DropIn { target, .. } => target,
                FileKind::Credential(_) | FileKind::Other => continue,
            };
            files.entry(target).or_default().push(source);
        }
        Places(files)
    }

    /// Whether a unit has a file or drop-ins of its own, and not only those of its template.
    pub(super) fn has_own(&self, unit: &UnitName) -> bool {
        self.0.contains_key(unit.as_str())
    }

    /// A warning at the option of a unit with the highest `rank` above zero. Among equals, it is at
    /// the last one that the author wrote.
    pub(super) fn warning(
        &self,
        unit: &UnitName,
        message: String,
        rank: impl Fn(&UnitOption) -> u8,
    ) -> FileProblem {
        let targets = drop_in_targets(unit);
        let files = targets.iter().filter_map(|it| self.0.get(it.as_str()));
        let lines = files.flatten().flat_map(|file| {
            let lines = parse_source(&file.content).unwrap_or_default().into_iter();
            lines.map(|source| {
                let is_written = file.origin(source.line).is_some();
                (rank(&source.option), is_written, &file.path, source.line)
            })
        });
        let (path, line) = match lines.max() {
            Some((1.., _, path, line)) => (path.display().to_string(), line),
            _ => (unit.to_string(), 0),
        };
        FileProblem {
            path,
            line,
            error: false,
            message,
        }
    }
}

/// Moves a problem of an assembled file to the file and the line that the author wrote. A problem of
/// a line that fleetctl has added gets no line number.
pub(super) fn at_origin(files: &[SourceFile], problem: FileProblem) -> FileProblem {
    let Some(file) = files
        .iter()
        .find(|file| file.path.as_os_str() == problem.path.as_str())
    else {
        return problem;
    };
    let (path, line) = file.origin(problem.line).unwrap_or((&file.path, 0));
    FileProblem {
        path: path.display().to_string(),
        line,
        ..problem
    }
}

/// Ranks the options of `[X-Fleet]`: first by whether `text` has their name, then by whether it has
/// their value, and last by whether it begins with their name.
pub(super) fn named_in(text: &str) -> impl Fn(&UnitOption) -> u8 {
    |option| {
        let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '-');
        let is_named = words.any(|word| word == option.name);
        let has_value = !option.value.is_empty() && text.contains(&option.value);
        let is_subject = text
            .split_once('=')
            .is_some_and(|(name, _)| name == option.name);
        let rank = 1 + 4 * u8::from(is_named) + 2 * u8::from(has_value) + u8::from(is_subject);
        if option.section == SECTION { rank } else { 0 }
    }
}
