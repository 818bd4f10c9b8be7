//! Prints warnings, and remembers those that refuse the command (`--strict`, or a strict cluster).
//!
//! A command only has to [`warn`] before its first change: after a refusal, the client sends no
//! request that changes something.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use api_types::warning::{Refusal, Warning, WarningKind, WarningPolicy, names};
use client::{Client, ClientError, HttpError};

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

/// Lets the warnings so far refuse the command, if they are about data and the cluster is strict.
///
/// The server does the same for each request, but it does not see the user's files, a dry run, or
/// the later requests of a command. A server that does not answer counts as not strict: the
/// command's next request reports that failure.
pub async fn apply_cluster_policy(client: &Client) {
    let refusal = policy().refusal_by_strict_cluster(&*printed());
    if let Some(Refusal::StrictCluster(_, kinds)) = refusal
        && !policy().strict
        && client.strictness().await.is_ok_and(|it| it.strict)
    {
        refusing().extend(kinds);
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
    let cause = if policy().strict {
        "of --strict"
    } else {
        "the cluster is strict"
    };
    format!(
        "Failed because {cause}; to accept these warnings, add --allow {}",
        names(&refusing())
    )
}

fn refusing() -> MutexGuard<'static, BTreeSet<WarningKind>> {
    REFUSING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn printed() -> MutexGuard<'static, BTreeSet<Warning>> {
    PRINTED.lock().unwrap_or_else(PoisonError::into_inner)
}
