//! Turns errors into the failures that the planner knows.

use std::error::Error;

use agent_plan::{Failure, FailureKind};
use systemd::SystemdError;

use crate::unit_files::FileError;

/// The failure of an operation that systemd did not carry out.
pub(crate) fn systemd_failure(operation: &str, error: &SystemdError) -> Failure {
    let kind = match error {
        SystemdError::TriggeredUnitMissing { .. } => FailureKind::MissingUnit,
        // a dependency that an administrator may install later
        error if error.is_no_such_unit() => FailureKind::MissingUnit,
        error if error.is_transient() => FailureKind::Transient,
        _ => FailureKind::Permanent,
    };
    let mut problem = format!("{operation} failed: {}", with_causes(error));
    if kind != FailureKind::Permanent && matches!(error, SystemdError::Refused { .. }) {
        let cause = problem.trim_end_matches('.');
        problem = format!("{cause}; fleetd retries automatically");
    }
    Failure::new(kind, problem)
}

/// Problems with files are transient: an operator frees disk space or removes the file that is in
/// the way.
impl From<FileError> for Failure {
    fn from(error: FileError) -> Failure {
        let problem = with_causes(&error);
        match error.remedy() {
            Some(remedy) => Failure::new(FailureKind::Unwritable, format!("{problem}; {remedy}")),
            None if matches!(error, FileError::NotFetched(_)) => {
                Failure::new(FailureKind::NotFetched, problem)
            }
            None => Failure::transient(problem),
        }
    }
}

/// Returns an error and its causes in one line.
pub(crate) fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_error(code: i32) -> Failure {
        Failure::from(FileError::Io {
            operation: "write",
            path: "/units/web.service".into(),
            source: std::io::Error::from_raw_os_error(code),
        })
    }

    #[test]
    fn unwritable_disk_comes_with_a_remedy() {
        // ENOSPC, EDQUOT, EROFS
        for (code, remedy) in [
            (28, "free some disk space"),
            (122, "free some disk space"),
            (30, "remount it read-write"),
        ] {
            let failure = write_error(code);
            assert_eq!(failure.kind, FailureKind::Unwritable);
            assert!(
                failure
                    .problem
                    .starts_with("cannot write /units/web.service: ")
            );
            assert!(failure.problem.contains(remedy), "{}", failure.problem);
        }
        // EISDIR
        let other = write_error(21);
        assert!(!other.problem.contains(';') && other.kind == FailureKind::Transient);
    }
}
