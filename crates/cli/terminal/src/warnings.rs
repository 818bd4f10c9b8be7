//! Prints warnings, and remembers those that refuse the command (`--strict`).
//!
//! A command only has to [`warn`] before its first change: after a refusal, the client sends no
//! request that changes something.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use api_types::warning::{Warning, WarningKind, WarningPolicy, names};
use client::{ClientError, HttpError};

use crate::output;

static POLICY: OnceLock<WarningPolicy> = OnceLock::new();

static REFUSING: Mutex<BTreeSet<WarningKind>> = Mutex::new(BTreeSet::new());

/// Sets the policy of this process, before the first warning.
pub fn set_policy(policy: WarningPolicy) {
    POLICY.get_or_init(|| policy);
}

/// The policy of this process.
pub fn policy() -> &'static WarningPolicy {
    POLICY.get_or_init(WarningPolicy::default)
}

/// Prints a warning on stderr, unless it is allowed.
pub fn warn(warning: &Warning) {
    output::eprint(&line(warning));
}

/// As [`warn`], but returns the line with its newline. Empty if the warning is allowed.
pub fn line(warning: &Warning) -> String {
    if policy().refuses(warning) {
        refusing().extend(warning.kind);
        format!("{warning}\n")
    } else if policy().allows(warning) {
        String::new()
    } else {
        format!("{}\n", warning.line)
    }
}

/// Whether a warning has refused the command.
pub fn is_refused() -> bool {
    !refusing().is_empty()
}

/// Prints those warnings of a dry run that refuse the command.
///
/// # Errors
/// One of them, or an earlier warning, refuses the command.
pub fn check(expected: &[Warning]) -> Result<(), ClientError> {
    expected
        .iter()
        .filter(|it| policy().refuses(it))
        .for_each(warn);
    if is_refused() {
        return Err(HttpError::Strict.into());
    }
    Ok(())
}

/// The last line of a refused command.
pub fn remedy() -> String {
    format!(
        "Failed because of --strict; to accept these warnings, add --allow {}",
        names(&refusing())
    )
}

fn refusing() -> MutexGuard<'static, BTreeSet<WarningKind>> {
    REFUSING.lock().unwrap_or_else(PoisonError::into_inner)
}
