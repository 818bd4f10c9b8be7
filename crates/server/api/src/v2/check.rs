//! `POST /fleet/v2/check`: what this machine's systemd says about unit files. Nothing is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::v2::{CheckRequest, CheckResult, CheckedFile, FileProblem};
use axum::extract::State;
use axum::http::StatusCode;
use model::limits::CHECKED_FILES;
use tokio::sync::Semaphore;
use unitfile::{UnitName, UnitType};

use crate::Api;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::Json;

/// The maximum number of checks at a time.
static CHECKS: Semaphore = Semaphore::const_new(2);

/// The maximum number of problems in a response.
const MAX_PROBLEMS: usize = 1_000;

/// systemd's priority of warnings (`sd-daemon.h`).
const WARNING: u8 = 4;

/// The end of systemd's message about a unit whose file it has stopped reading.
const FATAL: &str = ": Unit configuration has fatal error, unit will not be started.";

/// The parts of messages that say nothing about the file: the program or the dependency may exist on
/// other machines only.
const IGNORED: [&str; 3] = [
    " is not executable: ",
    "Failed to create ",
    "Cannot add dependency job",
];

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    body: JsonBody<CheckRequest>,
) -> Result<Json<CheckResult>, ApiError> {
    let request = body.read().await?;
    let units = Units::new(&request).map_err(ApiError::bad_request)?;
    let mut problems = api.address_problems(&request.addresses).await?;
    if units.files.is_empty() {
        return Ok(Json::of(&CheckResult { problems }));
    }
    let (_, tools) = api.this_machine()?;
    let files = request.files.into_iter();
    let files = BTreeMap::from_iter(files.map(|file| (file.path, file.text)));
    // skip the units that have passed an earlier check with the same files
    let unknown = api.flawless_units.unknown(units.to_check(), &files);
    if !unknown.is_empty() {
        // fails only if the semaphore is closed, which never happens
        let _permit = CHECKS.acquire().await;
        let checked = Vec::from_iter(unknown.keys().cloned());
        let output = tools.verify(&checked, &files).await.map_err(|error| {
            let message = format!("this machine cannot run systemd-analyze: {error}");
            ApiError::new(StatusCode::NOT_IMPLEMENTED, message)
        })?;
        let found = parse(&output, &units);
        api.flawless_units.remember(unknown, &found);
        problems.extend(found.into_iter().take(MAX_PROBLEMS));
    }
    problems.sort();
    Ok(Json::of(&CheckResult { problems }))
}

/// The units of a request.
struct Units {
    /// Those that have a file, including templates.
    files: BTreeSet<UnitName>,
    /// Those that exist or are going to: no templates, but their instances.
    real: BTreeSet<UnitName>,
}

impl Units {
    fn new(request: &CheckRequest) -> Result<Self, String> {
        let files = BTreeSet::from_iter(check_paths(&request.files)?);
        CHECKED_FILES
            .check(request.instances.len())
            .map_err(|exceeded| exceeded.to_string())?;
        let mut real = files.clone();
        real.retain(|unit| !unit.is_template());
        for name in &request.instances {
            let unit = UnitName::parse(name).map_err(|error| format!("{name}: {error}"))?;
            if !unit
                .template()
                .is_some_and(|template| files.contains(&template))
            {
                return Err(format!("{name}: not an instance of one of the files"));
            }
            real.insert(unit);
        }
        Ok(Units { files, real })
    }

    /// The real units, and the templates without instances, for which systemd invents one.
    fn to_check(&self) -> Vec<UnitName> {
        let instantiated: BTreeSet<UnitName> =
            self.real.iter().filter_map(UnitName::template).collect();
        let unused = self.files.difference(&instantiated);
        let templates = unused.filter(|unit| unit.is_template());
        self.real.iter().chain(templates).cloned().collect()
    }

    /// The file of the request that systemd reads for a unit.
    fn file_of(&self, unit: &UnitName) -> Option<UnitName> {
        let mut names = [Some(unit.clone()), unit.template()].into_iter().flatten();
        names.find(|name| self.files.contains(name))
    }
}

/// Checks that each path is that of a unit file or a drop-in. Returns the units.
fn check_paths(files: &[CheckedFile]) -> Result<Vec<UnitName>, String> {
    CHECKED_FILES
        .check(files.len())
        .map_err(|exceeded| exceeded.to_string())?;
    let mut units = Vec::new();
    for CheckedFile { path, .. } in files {
        let is_plain = |name: &str| !name.starts_with('.') && !name.contains(['/', '\0', '\n']);
        match path.split_once('/') {
            None => units.push(UnitName::parse(path).map_err(|error| format!("{path}: {error}"))?),
            Some((directory, file))
                if is_plain(directory)
                    && is_plain(file)
                    && file.ends_with(".conf")
                    && directory.strip_suffix(".d").is_some_and(has_unit_type) => {}
            Some(_) => return Err(format!("{path}: neither a unit file nor a drop-in")),
        }
    }
    Ok(units)
}

/// Whether a name is a type of unit, such as `service`, or ends in one.
fn has_unit_type(name: &str) -> bool {
    let suffix = name.rsplit('.').next().unwrap_or_default();
    UnitType::from_suffix(suffix).is_some()
}

/// Reads the messages about the files, and leaves out those about other units of the machine.
///
/// The only certain error is a line at which systemd stops reading the file of a real unit. Whatever
/// else makes it refuse a unit, such as a missing `ExecStart=`, may be put right by the name of an
/// instance or by a drop-in on the unit's machine.
fn parse(output: &str, units: &Units) -> BTreeSet<FileProblem> {
    let mut problems: BTreeSet<FileProblem> = BTreeSet::new();
    let mut lines = output.lines().map(split_priority).peekable();
    while let Some((priority, message)) = lines.next() {
        let is_ignored = IGNORED.iter().any(|ignored| message.contains(ignored));
        if priority > WARNING || is_ignored || message.ends_with(FATAL) {
            continue;
        }
        // a message is fatal if the next line says so, with the name of the unit
        let fatal_for = lines.peek().and_then(|(_, next)| next.strip_suffix(FATAL));
        let is_fatal = fatal_for.is_some_and(|unit| units.real.contains(unit));
        problems.extend(parse_problem(message, units).map(|problem| FileProblem {
            error: is_fatal && problem.line > 0,
            ..problem
        }));
    }
    problems
}

/// Parses `web.service:5: Unknown key` or `web.service: Service has no ExecStart=`. `None` if the
/// message is about a file of the machine.
fn parse_problem(message: &str, units: &Units) -> Option<FileProblem> {
    let (place, text) = message.split_once(": ")?;
    let (path, line) = match place.rsplit_once(':') {
        Some((path, line)) => (path, line.parse().ok()?),
        None => (place, 0),
    };
    let is_drop_in = !path.starts_with('/') && path.contains(".d/");
    let file = if is_drop_in {
        path.to_owned()
    } else {
        units.file_of(&UnitName::parse(path).ok()?)?.to_string()
    };
    Some(FileProblem {
        message: if file == path {
            text.to_owned()
        } else {
            format!("as {path}: {text}")
        },
        path: file,
        line,
        error: false,
    })
}

/// Splits a message such as `<28>web.service:5: Unknown key` into its priority and the text.
fn split_priority(line: &str) -> (u8, &str) {
    let prefix = line.strip_prefix('<').and_then(|rest| rest.split_once('>'));
    match prefix.and_then(|(number, text)| Some((number.parse::<u8>().ok()?, text))) {
        // the facility is in the upper bits
        Some((number, text)) => (number & 7, text),
        None => (WARNING, line),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn units(instances: &[&str]) -> Result<Units, String> {
        let file = |path: &str| CheckedFile {
            path: path.to_owned(),
            text: String::new(),
        };
        Units::new(&CheckRequest {
            files: ["web.service", "tpl@.service", "new@.service"]
                .map(file)
                .into(),
            instances: instances.iter().map(ToString::to_string).collect(),
            addresses: Vec::new(),
        })
    }

    /// The problems in systemd's output, one per line.
    fn problems(output: &str) -> Vec<String> {
        let problems = parse(output, &units(&["tpl@1.service"]).unwrap()).into_iter();
        let format = |problem: FileProblem| {
            let kind = if problem.error { "error" } else { "warning" };
            format!(
                "{}:{}: {kind}: {}",
                problem.path, problem.line, problem.message
            )
        };
        problems.map(format).collect()
    }

    #[test]
    fn only_messages_about_the_given_files_are_problems() {
        let output = "\
<28>web.service:12: Failed to parse service restart specifier, ignoring: allways
<28>web.service.d/a.conf:2: Unknown key 'Bogus' in section [Service], ignoring.
<28>/lib/systemd/system/dbus.service:5: Unknown key 'X' in section [Unit], ignoring.
<27>other.service: Service has no ExecStart=. Refusing.
<27>web.service: Failed to create web.service/start: Unit db.service not found.
<27>web.service: Command /opt/none/x is not executable: No such file or directory
<30>web.service:3: a note
";
        assert_eq!(
            problems(output),
            [
                "web.service:12: warning: Failed to parse service restart specifier, ignoring: allways",
                "web.service.d/a.conf:2: warning: Unknown key 'Bogus' in section [Service], ignoring.",
            ]
        );
    }

    #[test]
    fn a_template_is_checked_as_its_instances() {
        let checked = units(&["tpl@1.service"]).unwrap().to_check();
        let names: Vec<&str> = checked.iter().map(UnitName::as_str).collect();
        assert_eq!(names, ["tpl@1.service", "web.service", "new@.service"]);
        for name in ["other@1.service", "web.service", "../tpl@1.service"] {
            assert!(units(&[name]).is_err(), "{name}");
        }
    }

    #[test]
    fn only_a_fatal_line_of_a_real_unit_is_an_error() {
        let output = "\
<27>tpl@.service:2: Unbalanced quoting
<29>tpl@1.service: Unit configuration has fatal error, unit will not be started.
<27>Unit tpl@1.service has a bad unit file setting.
<27>new@.service:3: Invalid user name: i
<29>new@i.service: Unit configuration has fatal error, unit will not be started.
<27>new@i.service: Service has no ExecStart=. Refusing.
<27>web.service:4: Invalid URL, ignoring: x
<27>web.service: Service has no ExecStart=. Refusing.
<27>Unit web.service has a bad unit file setting.
";
        assert_eq!(
            problems(output),
            [
                "new@.service:0: warning: as new@i.service: Service has no ExecStart=. Refusing.",
                "new@.service:3: warning: Invalid user name: i",
                "tpl@.service:2: error: Unbalanced quoting",
                "web.service:0: warning: Service has no ExecStart=. Refusing.",
                "web.service:4: warning: Invalid URL, ignoring: x",
            ]
        );
    }

    #[test]
    fn paths_cannot_leave_the_directory() {
        let check = |path: &str| {
            let path = path.to_owned();
            check_paths(&[CheckedFile {
                path,
                text: String::new(),
            }])
            .is_ok()
        };
        for path in ["web.service", "web.service.d/a.conf", "service.d/a.conf"] {
            assert!(check(path), "{path}");
        }
        for path in [
            "",
            "../web.service",
            "/etc/x.service",
            "a.service.d/../../x.conf",
            "a.service.d/.conf",
            "x/a.conf",
            "..d/a.conf",
            "a.service.d/a.txt",
            "a\nb.service",
        ] {
            assert!(!check(path), "{path}");
        }
    }
}
