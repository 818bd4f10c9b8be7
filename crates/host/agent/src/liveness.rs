//! Finds out whether the reconciler still works.

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::task_result::TaskResult;

/// How to reach the reconciler.
#[derive(Debug, Default)]
pub(crate) struct Liveness {
    reconciler: Mutex<Option<mpsc::UnboundedSender<TaskResult>>>,
    waits_for_systemd: Notify,
}

impl Liveness {
    /// Directs the probes to a new reconciler.
    pub(crate) fn set_reconciler(&self, results: mpsc::UnboundedSender<TaskResult>) {
        *self.reconciler.lock() = Some(results);
    }

    /// Lets the waiting probes succeed. The reconciler calls this while systemd does not answer,
    /// because a restart of fleetd would not help.
    pub(crate) fn waits_for_systemd(&self) {
        self.waits_for_systemd.notify_waiters();
    }

    /// Implements [`Agent::responds`](crate::Agent::responds).
    pub(crate) async fn probe(&self) {
        let (reply, answer) = oneshot::channel();
        let reconciler = self.reconciler.lock().clone();
        let is_asked =
            reconciler.is_some_and(|sender| sender.send(TaskResult::Probe(reply)).is_ok());
        if is_asked {
            tokio::select! {
                // an error means that the reconciler has ended; its component starts it again
                _ = answer => {}
                () = self.waits_for_systemd.notified() => {}
            }
        }
    }
}
