//! The handle of a simulated process or timer.

use tokio::task::AbortHandle;

/// What a unit waits for. Dropping it ends the process or timer, and its events are ignored.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) id: u64,
    pub(crate) task: Option<AbortHandle>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}
