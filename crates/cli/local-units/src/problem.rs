//! The line that reports a problem of a file.

use api_types::v2::FileProblem;

pub(crate) fn format_problem(problem: &FileProblem, kind: &str) -> String {
    let (path, message) = (&problem.path, &problem.message);
    match problem.line {
        0 => format!("{path}: {kind}: {message}\n"),
        line => format!("{path}:{line}: {kind}: {message}\n"),
    }
}
