//! Turns the Quadlets of a directory into the unit files of their services.
//!
//! Each Quadlet is read into a `Member`. The steps below then add *implied* options: options that
//! the author has not written, such as `Port=8080` for `PublishPort=8080:80`.
//!
//! | file | content |
//! |---|---|
//! | `sources` | finds the Quadlets, and adds their drop-ins |
//! | `service` | the options that a Quadlet implies by itself: dependencies, credentials, ports, check |
//! | `paths` | the files that travel with it, and the data that stays on its machine |
//! | `groups` | which Quadlets must share a machine |
//! | `advice` | what would not work as on one machine |

mod advice;
mod groups;
mod health;
mod paths;
mod service;
mod sources;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api_types::v2::FileProblem;
use quadlet::{Implied, Quadlet};
use unitfile::{UnitFile, UnitName, parse_source};

use crate::{FileKind, SourceFile, SourcePart};
pub use sources::is_quadlet_source;

/// What is at a path below the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// Nothing.
    Missing,
    /// A file, with its content if it is small.
    File(Vec<u8>),
    /// A directory, with the names in it that may travel.
    Directory(Vec<String>),
}

/// A unit that the cluster has.
#[derive(Debug, Clone)]
pub struct PresentUnit {
    /// Its unit file.
    pub file: UnitFile,
    /// The ID of its machine.
    pub machine: Option<String>,
}

/// What the meaning of Quadlets depends on, apart from their files.
pub struct Surroundings<'a> {
    /// Tells what is at a path below the directory.
    pub look: &'a dyn Fn(&Path) -> Found,
    /// Tells whether a directory is private to another user, as after a container has used it.
    pub is_used: &'a dyn Fn(&Path) -> bool,
    /// The units of the cluster; for a directory in a namespace, its units as they were written.
    pub present: &'a BTreeMap<UnitName, PresentUnit>,
    /// For a directory in a namespace, the units that are in none.
    pub outside: &'a BTreeMap<UnitName, PresentUnit>,
}

/// What an operator should know about the Quadlets of a directory.
#[derive(Debug, Default)]
pub struct QuadletReport {
    /// Errors and warnings, with paths below the directory.
    pub problems: Vec<FileProblem>,
    /// What needs no change of a file, and does not fail `fleetctl check`.
    pub advice: Vec<FileProblem>,
    /// What follows for the placement of the units, one sentence each.
    pub notes: Vec<String>,
}

/// A Quadlet of the directory, and what was found out about it so far.
#[derive(Debug)]
struct Member {
    path: PathBuf,
    /// The source, followed by its drop-ins.
    text: String,
    /// Where the source and each drop-in are in `text`.
    parts: Vec<SourcePart>,
    /// The options of `text`, and those of the drop-ins of its service.
    quadlet: Quadlet,
    service: UnitName,
    /// Whether it is a plain service, which is only placed with the Quadlets.
    is_plain: bool,
    /// Whether the directory also has a unit file for the service, which is used instead.
    is_shadowed: bool,
    implied: Implied,
    /// The services of the networks that it joins, and that other sets have on one machine.
    joined: Vec<UnitName>,
    /// What it keeps on its machine.
    data: Vec<String>,
    /// Warnings and errors, each with a part of the line that it is about.
    problems: Vec<Problem>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Severity {
    Advice,
    Warning,
    Error,
}

#[derive(Debug)]
struct Problem {
    severity: Severity,
    about: String,
    message: String,
}

impl Member {
    fn advise(&mut self, about: impl Into<String>, message: impl Into<String>) {
        self.report(Severity::Advice, about.into(), message.into());
    }

    fn warn(&mut self, about: impl Into<String>, message: impl Into<String>) {
        self.report(Severity::Warning, about.into(), message.into());
    }

    fn refuse(&mut self, about: impl Into<String>, message: impl Into<String>) {
        self.report(Severity::Error, about.into(), message.into());
    }

    fn report(&mut self, severity: Severity, about: String, message: String) {
        self.problems.push(Problem {
            severity,
            about,
            message,
        });
    }

    /// Returns the problems of one severity, each at the first line that contains its `about` text.
    /// The line is 0 if there is none, or if it is in a drop-in.
    fn file_problems(&self, severity: Severity) -> impl Iterator<Item = FileProblem> {
        let lines = parse_source(self.text.as_bytes()).unwrap_or_default();
        let problems = self
            .problems
            .iter()
            .filter(move |problem| problem.severity == severity);
        problems.map(move |problem| {
            let mut lines = lines.iter().filter(|_| !problem.about.is_empty());
            let line = lines.find(|source| {
                format!("{}={}", source.option.name, source.option.value).contains(&problem.about)
            });
            FileProblem {
                path: self.path.display().to_string(),
                line: line
                    .map(|source| source.line)
                    .filter(|line| {
                        self.parts
                            .first()
                            .is_some_and(|source| source.lines.contains(line))
                    })
                    .unwrap_or(0),
                error: severity == Severity::Error,
                message: problem.message.clone(),
            }
        })
    }

    /// The drop-in that gives a plain service its place in a group.
    fn drop_in(&self) -> Option<SourceFile> {
        let file = SourceFile::new(format!("{}.d/~fleet-group.conf", self.service).into()).ok()?;
        let content = self.implied.to_drop_in()?.into_bytes();
        Some(SourceFile { content, ..file })
    }

    /// The unit file of its service. It keeps the path and the line numbers of the source.
    fn into_file(self) -> SourceFile {
        SourceFile {
            content: (self.text + &self.implied.to_text(&self.quadlet.name)).into_bytes(),
            path: self.path,
            kind: FileKind::Unit(self.service),
            link_target: None,
            parts: self.parts,
        }
    }
}

/// Replaces each Quadlet and its drop-ins among `files` with the unit file of its service.
pub fn translate_quadlets(files: &mut Vec<SourceFile>, around: &Surroundings<'_>) -> QuadletReport {
    let mut report = QuadletReport::default();
    let mut members = sources::take(files, &mut report.problems);
    service::imply(&mut members, files, around);
    // drop the shadowed Quadlets only now, because the step above resolves references to them
    members.retain(|member| !member.is_shadowed);
    paths::imply(&mut members, files, around);
    // Placement comes after `paths`, which has found each member's data. Plain services that
    // require a Quadlet, or that one requires, are members for this step only, and get a drop-in.
    let services = sources::tied_services(files, &members);
    members.extend(services);
    report.notes = groups::imply(&mut members, around);
    for service in members.extract_if(.., |member| member.is_plain) {
        report
            .problems
            .extend(service.file_problems(Severity::Error));
        files.extend(service.drop_in());
    }
    advice::give(&mut members, around);
    for member in members {
        report
            .problems
            .extend(member.file_problems(Severity::Error));
        report
            .problems
            .extend(member.file_problems(Severity::Warning));
        report.advice.extend(member.file_problems(Severity::Advice));
        files.push(member.into_file());
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    report.problems.sort();
    report.problems.dedup();
    report
}
