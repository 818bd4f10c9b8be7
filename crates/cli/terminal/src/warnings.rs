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

/// The kinds of the warnings that have refused the command.
static REFUSING: Mutex<BTreeSet<WarningKind>> = Mutex::new(BTreeSet::new());

static PRINTED: Mutex<BTreeSet<Warning>> = Mutex::new(BTreeSet::new());

/// Sets the policy of this process, before the first warning.
pub fn set_policy(policy: WarningPolicy) {
    POLICY.get_or_init(|| policy);
}

/// The policy of this process.
pub fn policy() -> &'static WarningPolicy {
    POLICY.get_or_init(WarningPolicy::default)
}

/// Prints a warning on stderr, unless it is allowed or was printed before.
pub fn warn(warning: &Warning) {
    let is_new = printed().insert(warning.clone());
    if is_new {
        output::eprint(&line(warning));
    }
}

/// Prints the warnings in the headers of a response. Prints nothing if all that have a kind were
/// printed before, as when the command has asked for its warnings in advance.
pub fn warn_of_response(warnings: &[Warning]) {
    if warnings
        .iter()
        .any(|warning| warning.kind.is_some() && !printed().contains(warning))
    {
        warnings.iter().for_each(warn);
    }
}

/// Returns the line of a warning with a newline, or nothing if `--allow` names it. With `--strict`,
/// also records that the warning refuses the command.
pub fn line(warning: &Warning) -> String {
    if policy().refuses(warning) {
        refusing().extend(warning.kind);
        format!("{warning}\n")
    } else {
        remark(warning)
    }
}

/// Returns the line of a warning that `--strict` does not count. Empty if the warning is allowed.
pub fn remark(warning: &Warning) -> String {
    if policy().allows(warning) {
        String::new()
    } else {
        format!("{}\n", warning.line)
    }
}

/// Whether a warning has refused the command.
pub fn is_refused() -> bool {
    !refusing().is_empty()
}

/// Fails if `--strict` refuses the command, and prints the `expected` warnings that cause this.
/// With an empty list, checks only the warnings so far.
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

fn printed() -> MutexGuard<'static, BTreeSet<Warning>> {
    PRINTED.lock().unwrap_or_else(PoisonError::into_inner)
}
