//! `POST /fleet/v2/check`: what this machine's systemd says about unit files. Nothing is stored.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use fleet::limits::CHECKED_FILES;
use fleet::v2::{CheckRequest, CheckResult, CheckedFile, FileProblem};
use tokio::sync::Semaphore;
use unitfile::{UnitName, UnitType};

use crate::Api;
use crate::error::ApiError;
use crate::json;
use crate::request::read_json;

/// The maximum number of checks at a time.
static CHECKS: Semaphore = Semaphore::const_new(2);

/// The maximum number of problems in a response.
const MAX_PROBLEMS: usize = 1_000;

/// systemd's priorities of messages (`sd-daemon.h`).
const ERROR: u8 = 3;
const WARNING: u8 = 4;

/// The end of systemd's last message about a unit that it refuses to start.
const REFUSED: &str = " has a bad unit file setting.";

/// The parts of messages that say nothing about the file: the program or the dependency may exist on
/// other machines only, and the last one repeats what other messages say.
const IGNORED: [&str; 4] = [
    " is not executable: ",
    "Failed to create ",
    "Unit configuration has fatal error",
    "Cannot add dependency job",
];

pub(crate) async fn post(State(api): State<Arc<Api>>, body: Body) -> Result<Response, ApiError> {
    let request: CheckRequest = read_json(body).await?;
    let units = check_paths(&request.files).map_err(ApiError::bad_request)?;
    if units.is_empty() {
        return Ok(json::response(&CheckResult::default()));
    }
    let (_, tools) = api.this_machine()?;
    // fails only if the semaphore is closed, which never happens
    let _permit = CHECKS.acquire().await;
    let files = request
        .files
        .into_iter()
        .map(|file| (file.path, file.text))
        .collect();
    let output = tools.verify(&units, &files).await.map_err(|error| {
        let message = format!("this machine cannot run systemd-analyze: {error}");
        ApiError::new(StatusCode::NOT_IMPLEMENTED, message)
    })?;
    let problems = parse(&output, &units);
    Ok(json::response(&CheckResult { problems }))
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
fn parse(output: &str, units: &[UnitName]) -> Vec<FileProblem> {
    let mut problems: BTreeSet<FileProblem> = BTreeSet::new();
    let mut severe: Vec<FileProblem> = Vec::new();
    let mut refused: BTreeSet<UnitName> = BTreeSet::new();
    for line in output.lines() {
        let (priority, message) = split_priority(line);
        let bad_unit = message.strip_prefix("Unit ");
        if let Some(name) = bad_unit.and_then(|rest| rest.strip_suffix(REFUSED)) {
            refused.extend(find_unit(name, units));
            continue;
        }
        if priority > WARNING || IGNORED.iter().any(|ignored| message.contains(ignored)) {
            continue;
        }
        let Some(problem) = parse_problem(message, units) else {
            continue;
        };
        if priority <= ERROR {
            severe.push(problem);
        } else {
            problems.insert(problem);
        }
    }
    for mut problem in severe {
        let unit = problem.path.split(".d/").next();
        problem.error = refused.iter().any(|refused| Some(refused.as_str()) == unit);
        problems.insert(problem);
    }
    problems.into_iter().take(MAX_PROBLEMS).collect()
}

/// Parses `web.service:5: Unknown key` or `web.service: Service has no ExecStart=`. `None` if the
/// message is about a file of the machine.
fn parse_problem(message: &str, units: &[UnitName]) -> Option<FileProblem> {
    let (place, text) = message.split_once(": ")?;
    let (path, line) = match place.rsplit_once(':') {
        Some((path, line)) => (path, line.parse().ok()?),
        None => (place, 0),
    };
    let is_drop_in = !path.starts_with('/') && path.contains(".d/");
    let path = if is_drop_in {
        path.to_owned()
    } else {
        find_unit(path, units)?.to_string()
    };
    Some(FileProblem {
        path,
        line,
        error: false,
        message: text.to_owned(),
    })
}

/// The unit of the request with this name. Of a template, systemd checks an instance.
fn find_unit(name: &str, units: &[UnitName]) -> Option<UnitName> {
    let name = UnitName::parse(name).ok()?;
    if units.contains(&name) {
        return Some(name);
    }
    name.template().filter(|template| units.contains(template))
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

    /// The problems in systemd's output, one per line.
    fn problems(output: &str) -> Vec<String> {
        let units = ["web.service", "tpl@.service", "b.mount"];
        let units = units.map(|name| UnitName::parse(name).unwrap());
        let problems = parse(output, &units).into_iter();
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
    fn what_keeps_a_unit_from_starting_is_an_error() {
        let output = "\
<27>tpl@.service:2: Unbalanced quoting, ignoring: \"x \"\"
<29>tpl@i.service: Unit configuration has fatal error, unit will not be started.
<27>Unit tpl@i.service has a bad unit file setting.
<27>b.mount: Where= setting doesn't match unit name. Refusing.
<27>Unit b.mount has a bad unit file setting.
<27>web.service:4: Invalid URL, ignoring: x
";
        assert_eq!(
            problems(output),
            [
                "b.mount:0: error: Where= setting doesn't match unit name. Refusing.",
                "tpl@.service:2: error: Unbalanced quoting, ignoring: \"x \"\"",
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
