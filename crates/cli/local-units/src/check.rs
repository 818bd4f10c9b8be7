//! Finds mistakes in unit files before they reach the cluster.
//!
//! | file | content |
//! |---|---|
//! | `requirements` | what the cluster would refuse |
//! | `addresses` | addresses that two units have, or that belong to a machine |
//! | `files` | the files that `Files=` names, and the paths that lead to them |
//! | `engines` | fenced services whose containers are outside of the unit |
//! | `instances` | the instances as which systemd checks templates |
//! | `templates` | values of a template that none of its instances may have |
//! | `places` | the file and the line of a problem |
//! | `batches` | splits many files into several requests |
//! | `names` | misspelt sections, and options in the wrong section |
//!
//! A member of the cluster adds what its systemd says. All problems have the same form:
//! `shop/web.service:12: warning: Unknown key 'Exec' in section [Service], ignoring.`

mod addresses;
mod batches;
mod engines;
mod files;
mod health;
mod instances;
mod names;
mod places;
mod requirements;
mod templates;

pub(crate) use files::{can_run, possible_machines};

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api_types::v2::{CheckRequest, CheckedFile, FileProblem};
use api_types::warning::WarningKind;
use client::Client;
use terminal::{output, warnings};
use unit_directory::{DesiredUnit, FileKind, SourceFile};
use unitfile::UnitName;

use self::places::{Places, at_origin, named_in};
use crate::files::{DirectoryFiles, is_added_drop_in};
use crate::problem::format_problem;
pub use templates::template_mistakes;

/// The units that a directory describes.
type Units = BTreeMap<UnitName, DesiredUnit>;

/// The result of a check.
#[derive(Debug, Default)]
pub struct Check {
    /// The problems, ordered by place. Their paths begin with that of the directory.
    pub problems: BTreeSet<FileProblem>,
    /// Why systemd has not checked the files.
    pub unchecked: Option<String>,
    /// The paths and lines of invalid values in templates. These warnings fail `fleetctl check`
    /// only with `--strict`, because earlier releases accepted such files.
    tolerated: BTreeSet<(String, usize)>,
}

impl Check {
    /// Whether the cluster or systemd would refuse a unit.
    pub fn has_errors(&self) -> bool {
        self.problems.iter().any(|problem| problem.error)
    }

    /// Whether `fleetctl check` succeeds without `--strict`.
    pub fn is_clean(&self) -> bool {
        self.problems
            .iter()
            .all(|problem| !problem.error && self.tolerated.contains(&path_and_line(problem)))
    }

    /// Adds problems whose paths are below a directory.
    pub fn add(&mut self, directory: &Path, problems: impl IntoIterator<Item = FileProblem>) {
        self.problems
            .extend(problems.into_iter().map(|problem| FileProblem {
                path: directory.join(&problem.path).display().to_string(),
                ..problem
            }));
    }

    /// Applies `--strict` and `--allow` to the problems that are no errors.
    pub fn apply_warning_policy(&mut self) {
        for mut problem in std::mem::take(&mut self.problems) {
            if !problem.error {
                // with `--strict`, this call also records that the command is refused
                let line = warnings::line(&WarningKind::UnitFile.with_line(problem.message));
                let Some(message) = line.strip_suffix('\n') else {
                    // the line is empty, because `--allow` names the warning
                    continue;
                };
                problem.message = message.to_owned();
            }
            self.problems.insert(problem);
        }
    }

    /// The problems, one per line.
    pub fn to_text(&self) -> String {
        let line = |problem: &FileProblem| {
            format_problem(problem, if problem.error { "error" } else { "warning" })
        };
        self.problems.iter().map(line).collect()
    }

    /// Says on stderr why systemd has not checked the files.
    pub fn warn_if_unchecked(&self) {
        if let Some(reason) = &self.unchecked {
            warnings::warn(
                &WarningKind::Unchecked.with_line(format!("Not checked by systemd: {reason}")),
            );
        }
    }
}

/// Checks the files of a directory, and those that its units name. The cluster stores nothing.
pub async fn check(
    client: &Client,
    directory: &Path,
    files: &[SourceFile],
    named: &DirectoryFiles,
) -> Check {
    // the checks that need the units find nothing until the files are valid
    let (units, mut problems) = match requirements::read(files) {
        Ok(units) => (units, BTreeSet::new()),
        Err(problems) => (Units::new(), problems),
    };
    problems.extend(files.iter().flat_map(names::problems));
    let places = Places::new(files);
    for file in files {
        if let FileKind::Unit(name) = &file.kind
            && let Some(unit) = units.get(name)
        {
            let found = engines::problems(unit).into_iter();
            for (option, message) in found.chain(health::problem(unit)) {
                problems.insert(places.warning(name, message, named_in(option)));
            }
        }
    }

    problems.extend(addresses::problems(client, &places, &units).await);
    problems.extend(files::problems(client, &places, named).await);
    let (paths, mut request) = systemd_request(files);
    request.instances = instances::to_check(client, &places, &units).await;
    let mut check = Check::default();
    let locate = |problem| at_origin(files, problem);
    check.add(
        directory,
        templates::problems(&places, &units).into_iter().map(locate),
    );
    // the check has only the problems of templates so far
    check.tolerated = check.problems.iter().map(path_and_line).collect();
    for request in batches::split(&request) {
        match client.check(&request).await {
            Ok(result) => add_systemd_problems(&mut problems, result.problems, &paths),
            Err(error) => {
                check.unchecked = Some(output::error_chain(&error));
                break;
            }
        }
    }
    check.add(directory, problems.into_iter().map(locate));
    check
}

/// The unit files and drop-ins as systemd would have them in one directory, and their paths in the
/// directory of the operator.
fn systemd_request(files: &[SourceFile]) -> (BTreeMap<String, String>, CheckRequest) {
    let mut paths = BTreeMap::new();
    let mut request = CheckRequest::default();
    for file in files.iter().filter(|file| !is_added_drop_in(file)) {
        let path = match &file.kind {
            FileKind::Unit(name) => name.to_string(),
            FileKind::DropIn { target, file_name } => format!("{target}.d/{file_name}"),
            FileKind::Credential(_) | FileKind::Other => continue,
        };
        // other checks report files that are not text
        let Ok(text) = unitfile::decode(&file.content) else {
            continue;
        };
        request.files.push(CheckedFile {
            path: path.clone(),
            text: crate::quadlets::for_systemd(text.into_owned()),
        });
        paths.insert(path, file.path.display().to_string());
    }
    (paths, request)
}

fn path_and_line(problem: &FileProblem) -> (String, usize) {
    (problem.path.clone(), problem.line)
}

/// Adds systemd's errors, and its warnings about lines that have no problem yet. `paths` maps the
/// paths in the request to those in the operator's directory.
fn add_systemd_problems(
    problems: &mut BTreeSet<FileProblem>,
    from_systemd: Vec<FileProblem>,
    paths: &BTreeMap<String, String>,
) {
    let known = BTreeSet::from_iter(problems.iter().map(path_and_line));
    for mut problem in from_systemd {
        let Some(path) = paths.get(&problem.path) else {
            continue;
        };
        problem.path.clone_from(path);
        let has_line = problem.line > 0;
        let is_known = has_line && known.contains(&path_and_line(&problem));
        if !is_known || problem.error {
            problems.insert(problem);
        }
    }
}
