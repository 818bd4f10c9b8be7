//! The life of an operation's record.
//!
//! | file | question |
//! |---|---|
//! | `steps` | Which step begins next, and what does a cancellation take back? |
//! | `judge` | What is the outcome of a step? |
//! | `drain` | When has a unit left a drained machine, and when does the drain give up? |
//! | `source` | Which deployment, rollouts or reboot does an operation stand for, and how far are they? |

mod drain;
mod judge;
mod source;
mod steps;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use model::operation::{Edit, Operation, RecordWrite, Step, Write};
use model::{Cluster, MachineId};

use crate::observe::Observer;
use source::Source;
pub(crate) use source::begin;

/// How long the record of an operation outlasts it.
const RETENTION: Duration = Duration::from_secs(86_400);

/// How many ended operations are kept.
const MAX_KEPT: usize = 100;

/// How many steps the kept operations may have together.
const MAX_TOTAL_STEPS: usize = 20_000;

/// Plans the next writes of all operations.
pub(crate) fn advance(observer: &mut Observer<'_>) -> Vec<Write> {
    let (cluster, now) = (observer.cluster, observer.now());
    let mut writes = drain::hasten_overdue(observer);
    for operation in cluster
        .operations
        .values()
        .filter(|operation| operation.is_running())
    {
        match Source::of(cluster, operation) {
            Some(source) => writes.extend(source.advance(cluster, operation, now)),
            None => writes.extend(steps::advance(observer, operation).map(Write::from)),
        }
    }
    let delete = |operation| Write::from(Edit::default().of(operation, RecordWrite::Delete));
    writes.extend(expired(cluster, now).into_iter().map(delete));
    writes
}

/// Cancels the operations that restored records show as running.
pub(crate) fn abandon(cluster: &Cluster, now: Duration) -> Vec<Write> {
    let running = cluster
        .operations
        .values()
        .filter(|operation| operation.is_running());
    let cancel = |mut operation: Operation| {
        operation.cancel("the cluster's records were restored".to_owned(), now);
        Edit::default().putting(&operation).into()
    };
    running.cloned().map(cancel).collect()
}

/// The steps of an operation as they are now.
pub fn present_steps<'a>(cluster: &Cluster, operation: &'a Operation) -> Cow<'a, [Step]> {
    match operation
        .is_running()
        .then(|| Source::of(cluster, operation))
        .flatten()
    {
        Some(source) => source.steps(cluster).into(),
        None => (&operation.steps).into(),
    }
}

/// Checks that the leader would cancel a running operation.
///
/// # Errors
/// Why it is too late.
pub fn check_cancellable(cluster: &Cluster, operation: &Operation) -> Result<(), &'static str> {
    match Source::of(cluster, operation) {
        Some(Source::Deployment(deployment)) if !deployment.may_be_cancelled() => {
            Err("it is replacing data or removing units; another apply or undo replaces it")
        }
        _ => steps::check_cancellable(cluster, operation),
    }
}

/// Returns the ended operations to delete. These are kept:
///
/// - The operation with the highest number, so that no number is used twice.
/// - The drain of a machine that is still drained. It tells the scheduler not to send failed units
///   back there.
/// - For [`RETENTION`], the newest operations within [`MAX_KEPT`] and [`MAX_TOTAL_STEPS`], and each
///   operation that the API finds by its subject, such as the latest scaling of `web@.service`.
fn expired(cluster: &Cluster, now: Duration) -> Vec<&Operation> {
    let latest = cluster
        .operations
        .values()
        .map(|operation| operation.number)
        .max()
        .filter(|number| *number > 0);
    let mut ended = Vec::from_iter(
        cluster
            .operations
            .values()
            .filter(|operation| !operation.is_running()),
    );
    ended.sort_by_key(|operation| Reverse((operation.revision, operation.number)));
    let mut expired = Vec::new();
    let mut newer_steps = 0;
    let mut seen_subjects = BTreeSet::new();
    for (newer_operations, operation) in ended.into_iter().enumerate() {
        let is_latest_of_subject =
            operation.kind.is_named_by_subject() && seen_subjects.insert(&operation.subject);
        let has_room = newer_operations < MAX_KEPT && newer_steps < MAX_TOTAL_STEPS;
        newer_steps += operation.steps.len();
        if Some(operation.number) == latest || is_drain_in_effect(cluster, operation) {
            continue;
        }
        let is_recent = now.saturating_sub(operation.since) < RETENTION;
        let is_kept = is_recent && (has_room || is_latest_of_subject);
        if !is_kept {
            expired.push(operation);
        }
    }
    expired
}

/// Whether an operation has emptied a machine that is still drained.
fn is_drain_in_effect(cluster: &Cluster, operation: &Operation) -> bool {
    let machine = operation.subject.parse::<MachineId>();
    machine.is_ok_and(|machine| cluster.finished_drain(&machine) == Some(operation))
}
