//! The background tasks of the reconciler, and the channel for their results.

use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::JoinSet;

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

    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.running.spawn(task);
    }

    /// Returns the channel on which tasks report their results.
    pub(super) fn sender(&self) -> UnboundedSender<TaskResult> {
        self.sender.clone()
    }

    /// Waits for a result. Cancel safe.
    pub(super) async fn next_result(&mut self) -> TaskResult {
        loop {
            tokio::select! {
                Some(result) = self.results.recv() => return result,
                Some(ended) = self.running.join_next() => if let Err(error) = ended {
                    tracing::error!(%error, "background task failed");
                },
            }
        }
    }

    /// Returns a result that has arrived already.
    pub(super) fn arrived_result(&mut self) -> Option<TaskResult> {
        self.results.try_recv().ok()
    }
}
