//! Runs the tasks of a component, and restarts those that fail.

use std::error::Error;
use std::time::Duration;

use records::Backoff;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Delay before the first restart. It grows with every further one.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(100);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

/// Tasks that are stopped together.
#[derive(Debug, Default)]
pub(crate) struct TaskGroup {
    closing: CancellationToken,
    tasks: TaskTracker,
}

impl TaskGroup {
    /// Runs the future that `start` creates. Creates another one when it fails or panics, until one
    /// succeeds or the group is stopped.
    pub(crate) fn spawn_supervised<F, E>(
        &self,
        name: &'static str,
        start: impl Fn() -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Error + Send + 'static,
    {
        self.tasks
            .spawn(supervise(name, self.closing.clone(), start));
    }

    /// Runs a future once. It must end by itself when [`closing`](Self::closing) is cancelled.
    pub(crate) fn spawn<F, E>(&self, name: &'static str, future: F)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Error + Send + 'static,
    {
        self.tasks.spawn(async move {
            log_failure(name, os::task::spawn(future).await);
        });
    }

    /// Cancelled when the group is stopped.
    pub(crate) fn closing(&self) -> CancellationToken {
        self.closing.clone()
    }

    /// Waits until all tasks have ended by themselves.
    pub(crate) async fn join(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Stops all tasks and waits until they have ended.
    pub(crate) async fn stop(&self) {
        self.closing.cancel();
        self.join().await;
    }
}

async fn supervise<F, E>(name: &'static str, closing: CancellationToken, start: impl Fn() -> F)
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: Error + Send + 'static,
{
    let mut backoff = Backoff::new(MIN_RESTART_DELAY, MAX_RESTART_DELAY);
    loop {
        let mut task = os::task::spawn(start());
        tokio::select! {
            () = closing.cancelled() => return abort(task).await,
            result = &mut task => if !log_failure(name, result) { return },
        }
        tokio::select! {
            () = closing.cancelled() => return,
            () = backoff.wait() => tracing::info!(component = name, "restarting component"),
        }
    }
}

/// Aborts a task and waits for its end: until then it may still be running on another thread.
async fn abort<T>(task: JoinHandle<T>) {
    task.abort();
    // the only error is the expected one: the task was cancelled
    let _ = task.await;
}

/// Logs the failure of a task. Returns false if it succeeded.
fn log_failure<E: Error + 'static>(
    name: &'static str,
    result: Result<Result<(), E>, JoinError>,
) -> bool {
    match result {
        Ok(Ok(())) => return false,
        Ok(Err(error)) => {
            let error: &dyn Error = &error;
            tracing::error!(component = name, error, "component failed");
        }
        Err(error) => {
            let panic = error.to_string();
            tracing::error!(
                component = name,
                panic,
                "component panicked: this is a bug in fleetd"
            );
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Notify;

    use super::*;

    /// Fails at the first start, panics at the second one, and runs at the third one.
    async fn flaky(starts: Arc<AtomicUsize>, running: Arc<Notify>) -> Result<(), std::fmt::Error> {
        match starts.fetch_add(1, Ordering::SeqCst) {
            0 => Err(std::fmt::Error),
            1 => panic!("on purpose"),
            _ => {
                running.notify_one();
                std::future::pending().await
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failed_and_panicked_tasks_are_restarted_until_the_group_is_stopped() {
        let starts = Arc::new(AtomicUsize::new(0));
        let running = Arc::new(Notify::new());
        let group = TaskGroup::default();
        let (task_starts, task_running) = (starts.clone(), running.clone());
        group.spawn_supervised("flaky", move || {
            flaky(task_starts.clone(), task_running.clone())
        });
        running.notified().await;
        group.stop().await;
        assert_eq!(starts.load(Ordering::SeqCst), 3);
    }
}
