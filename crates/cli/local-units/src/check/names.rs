//! Misspelt sections, and options of `[X-Fleet]` in other sections. systemd ignores both, and says
//! nothing about sections that begin with `X-`.

use std::collections::BTreeSet;

use api_types::v2::FileProblem;
use model::quadlet::QuadletName;
use model::requirements::{QUADLET, SECTION, option};
use unit_directory::{FileKind, SourceFile};
use unitfile::{SourceOption, UnitType, parse_source};

/// How similar two names must be for a suggestion, from 0 to 1.
const SIMILAR: f64 = 0.8;

/// The name of an option that is valid in `[Unit]`, too.
const IN_UNIT_SECTION: &str = "Conflicts";

/// The names in a file that have no effect.
pub(super) fn problems(file: &SourceFile) -> Vec<FileProblem> {
    let suffix = match &file.kind {
        FileKind::Unit(name) => name.suffix(),
        FileKind::DropIn { target, .. } => target.rsplit('.').next().unwrap_or_default(),
        FileKind::Credential(_) | FileKind::Other => return Vec::new(),
    };
    let mut sections = vec!["Unit".to_owned(), "Install".to_owned(), SECTION.to_owned()];
    sections.extend(UnitType::from_suffix(suffix).map(own_section));
    // a syntax error is reported elsewhere
    let options = parse_source(&file.content).unwrap_or_default();
    let source = options
        .iter()
        .rfind(|line| line.option.section == SECTION && line.option.name == QUADLET);
    if let Some(quadlet) = source.and_then(|line| QuadletName::parse(&line.option.value)) {
        sections.extend([quadlet.kind.section(), QUADLET].map(str::to_owned));
    }
    let mut seen = BTreeSet::new();
    let mut problems = Vec::new();
    for line in &options {
        let section = &line.option.section;
        let (line, message) = if sections.contains(section) {
            let Some(message) = misplaced_option(line) else {
                continue;
            };
            (line.line, message)
        } else {
            let Some(message) = unknown_section(section, &sections) else {
                continue;
            };
            if !seen.insert(section) {
                continue;
            }
            (header_line(file, section).unwrap_or(line.line), message)
        };
        problems.push(FileProblem {
            path: file.path.display().to_string(),
            line,
            error: false,
            message,
        });
    }
    problems
}

/// The section that only this type of unit has, such as `Service`.
fn own_section(unit_type: UnitType) -> String {
    let name = unit_type.as_str();
    name[..1].to_uppercase() + &name[1..]
}

fn misplaced_option(line: &SourceOption) -> Option<String> {
    let name = line.option.name.as_str();
    let is_misplaced =
        line.option.section != SECTION && name != IN_UNIT_SECTION && option(name).is_some();
    is_misplaced.then(|| format!("{name}= has no effect here; move it to the section [{SECTION}]"))
}

/// The known name that a misspelt one probably stands for.
pub(super) fn most_similar<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    let similarity =
        |candidate: &str| strsim::jaro_winkler(&candidate.to_lowercase(), &name.to_lowercase());
    let best = known.max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
    best.filter(|candidate| similarity(candidate) > SIMILAR)
}

fn unknown_section(section: &str, known: &[String]) -> Option<String> {
    if let Some(similar) = most_similar(section, known.iter().map(String::as_str)) {
        return Some(format!(
            "unknown section [{section}]; did you mean [{similar}]?"
        ));
    }
    // programs may have sections of their own
    let is_private = section.starts_with("X-");
    (!is_private).then(|| format!("unknown section [{section}]; systemd ignores it"))
}

fn header_line(file: &SourceFile, section: &str) -> Option<usize> {
    let text = unitfile::decode(&file.content).ok()?;
    let header = format!("[{section}]");
    let index = text.lines().position(|line| line.trim() == header)?;
    Some(index + 1)
}
