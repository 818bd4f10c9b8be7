//! The background tasks of the driver, and the channel for their results.

use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::{AbortHandle, JoinError, JoinSet};

use crate::task_result::TaskResult;

/// Tasks that end when this is dropped.
pub(super) struct Tasks {
    running: JoinSet<()>,
    sender: UnboundedSender<TaskResult>,
    results: UnboundedReceiver<TaskResult>,
}

impl Tasks {
    pub(super) fn new() -> Self {
        let (sender, results) = mpsc::unbounded_channel();
        Tasks {
            running: JoinSet::new(),
            sender,
            results,
        }
    }

    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.running.spawn(task)
    }

    /// Returns the channel on which tasks report their results.
    pub(super) fn sender(&self) -> UnboundedSender<TaskResult> {
        self.sender.clone()
    }

    /// Waits for a result. Cancel safe.
    ///
    /// The panic of a task continues here. Its result would never arrive, and its units would wait
    /// forever; a new agent adopts them instead.
    pub(super) async fn next_result(&mut self) -> TaskResult {
        loop {
            tokio::select! {
                Some(result) = self.results.recv() => return result,
                Some(ended) = self.running.join_next() => {
                    if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                        std::panic::resume_unwind(panic);
                    }
                }
            }
        }
    }

    /// Returns a result that has arrived already.
    pub(super) fn arrived_result(&mut self) -> Option<TaskResult> {
        self.results.try_recv().ok()
    }
}
