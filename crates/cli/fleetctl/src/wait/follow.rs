//! The loop that follows work in the cluster until it ends.
//!
//! [`follow`] decides when to wake up, enforces the time limit, and owns the status lines on the
//! terminal. A [`Subject`] only says what its changes mean.
//!
//! Changes arrive through a [`client::Watch`], which reconnects by itself, so an error that reaches
//! the loop is final. An interrupted wait has nothing to undo: the cluster continues the work.

use std::time::Duration;

use client::ClientError;
use terminal::output;
use tokio::time::{Instant, timeout};

/// Work that a command waits for: units and their rollouts, a deployment, or an operation.
pub(super) trait Subject {
    /// What the server sends when the work advances.
    type Change;

    /// When [`Self::check`] and [`Self::explain_wait`] are called.
    const CHECKS: Checks;

    /// Waits for the next change. Must be cancel safe.
    async fn next_change(&mut self) -> Result<Self::Change, ClientError>;

    /// Records a change, and prints the outcomes in it.
    async fn report(&mut self, change: Self::Change);

    /// Looks for developments that the server does not announce with a change.
    async fn check(&mut self) {}

    /// Prints what the work is waiting for.
    async fn explain_wait(&mut self);

    /// Prints what is unfinished when the time limit is reached.
    async fn report_timeout(&mut self) {
        self.explain_wait().await;
    }

    /// Whether nothing is left to wait for.
    fn has_ended(&self) -> bool;

    /// The time that counts against the limit. It may start again, for example with each stage.
    fn elapsed(&self) -> Duration;

    /// The summary that a terminal shows below the other output.
    fn status_lines(&self) -> Vec<String>;
}

/// When a subject is checked.
#[derive(Clone, Copy)]
pub(super) enum Checks {
    /// At the start, and then at this interval.
    Every(Duration),
    /// Whenever no change has arrived for this long.
    AfterSilence(Duration),
}

/// Follows `subject` until it has ended or has used up `limit`.
///
/// # Errors
/// If the connection to the server is lost and cannot be restored.
pub(super) async fn follow<S: Subject>(
    subject: &mut S,
    limit: Option<Duration>,
) -> Result<(), ClientError> {
    let _clear_on_exit = ClearStatusLines;
    let time_left = |subject: &S| {
        limit
            .unwrap_or(Duration::MAX)
            .saturating_sub(subject.elapsed())
    };
    let (interval, mut next_check) = match S::CHECKS {
        Checks::Every(interval) => (interval, Instant::now()),
        Checks::AfterSilence(interval) => (interval, Instant::now() + interval),
    };
    while !subject.has_ended() {
        let until_check = next_check.saturating_duration_since(Instant::now());
        let max_wait = until_check.min(time_left(subject));
        if let Ok(change) = timeout(max_wait, subject.next_change()).await {
            subject.report(change?).await;
            if matches!(S::CHECKS, Checks::AfterSilence(_)) {
                next_check = Instant::now() + interval;
            }
        }
        let is_check_due = Instant::now() >= next_check || time_left(subject).is_zero();
        if is_check_due && !subject.has_ended() {
            // check before giving up, because the check may restart the subject's clock
            subject.check().await;
            if time_left(subject).is_zero() {
                subject.report_timeout().await;
                break;
            }
            subject.explain_wait().await;
            next_check = Instant::now() + interval;
        }
        output::set_status_lines(&subject.status_lines());
    }
    Ok(())
}

/// Removes the status lines when dropped, so that they also go after an error or a cancellation.
struct ClearStatusLines;

impl Drop for ClearStatusLines {
    fn drop(&mut self) {
        output::set_status_lines(&[]);
    }
}
