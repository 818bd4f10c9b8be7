//! Deletes the oldest events.

use std::error::Error;
use std::sync::Arc;

use records::{Leadership, MAX_EVENT_RECORDS};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

/// How many event records are written between two runs.
const RECORDS_BETWEEN_RUNS: u64 = 100;

/// Deletes the oldest events in the background, so that planning does not wait for it.
pub(crate) struct EventTrimmer {
    run: Arc<Notify>,
    /// The number of records that had been written at the last run.
    written_at_last_run: u64,
    _task: AbortOnDropHandle<()>,
}

impl EventTrimmer {
    /// Starts the background task, which begins with a run.
    pub(crate) fn start(leadership: &Leadership) -> Self {
        let trimmer = leadership.event_trimmer(MAX_EVENT_RECORDS);
        let run = Arc::new(Notify::new());
        run.notify_one();
        let run_requested = run.clone();
        let task = tokio::spawn(async move {
            loop {
                run_requested.notified().await;
                match trimmer.trim().await {
                    Ok(0) => {}
                    Ok(deleted) => tracing::debug!(deleted, "deleted old events"),
                    Err(error) => {
                        tracing::warn!(error = &error as &dyn Error, "cannot delete old events");
                    }
                }
            }
        });
        EventTrimmer {
            run,
            written_at_last_run: 0,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Requests a run if enough records have been written. `written` is their number since the
    /// leadership began.
    pub(crate) fn update(&mut self, written: u64) {
        if written >= self.written_at_last_run + RECORDS_BETWEEN_RUNS {
            self.written_at_last_run = written;
            self.run.notify_one();
        }
    }
}
