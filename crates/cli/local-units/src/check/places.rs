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
        for source in sources.iter().filter(|file| !is_added_drop_in(file)) {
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

    /// A warning at the option of a unit with the highest `rank`. Among equals, it is at the last
    /// one that the author wrote. If no option has a rank, the warning names only the unit.
    pub(super) fn warning<Rank: Ord>(
        &self,
        unit: &UnitName,
        message: String,
        rank: impl Fn(&UnitOption) -> Option<Rank>,
    ) -> FileProblem {
        let targets = drop_in_targets(unit);
        let files = targets
            .iter()
            .filter_map(|target| self.0.get(target.as_str()));
        let lines = files.flatten().flat_map(|file| {
            let lines = parse_source(&file.content).unwrap_or_default().into_iter();
            lines.map(|source| {
                let is_written = file.origin(source.line).is_some();
                (rank(&source.option), is_written, &file.path, source.line)
            })
        });
        let (path, line) = match lines.max() {
            Some((Some(_), _, path, line)) => (path.display().to_string(), line),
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

/// How clearly a text refers to an option. An earlier field outweighs all later ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mention {
    has_name: bool,
    has_value: bool,
    begins_with_name: bool,
}

/// Ranks the options of `[X-Fleet]` by how clearly `text` refers to them. For the text
/// `Port=80 is taken`, the order is `Port=80`, `Port=443`, `Global=true`.
pub(super) fn named_in(text: &str) -> impl Fn(&UnitOption) -> Option<Mention> {
    |option| {
        let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '-');
        let has_name = words.any(|word| word == option.name);
        let has_value = !option.value.is_empty() && text.contains(&option.value);
        let begins_with_name = text
            .split_once('=')
            .is_some_and(|(name, _)| name == option.name);
        (option.section == SECTION).then_some(Mention {
            has_name,
            has_value,
            begins_with_name,
        })
    }
}
